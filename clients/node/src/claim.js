// One wait for a lock, and the hold that it becomes.

import { setTimeout as sleep } from "node:timers/promises";
import { now, POLL } from "./clock.js";
import { HeldError, LostError } from "./errors.js";
import { Lease } from "./lease.js";
import { CALL_TIMEOUT, FAILOVER_TIME } from "./transport.js";

/** @import { Session } from "./session.js" */
/** @import { Answer, Hedge, Json } from "./transport.js" */

export const SESSION_ENDED = "the cluster no longer has the session: it expired, an operator closed it, or the cluster was re-created";
export const FORCED_OUT = "an operator released it by force";
/** Before asking again after an answer that was of no use. */
const PAUSE = 20;
/** Each repeat of Acquire counts anew. */
const MAX_WAIT = 3_600_000;

export class NumberedClaim {
  inUse = false;
  #session;
  #request;
  #fast;
  #ended = new AbortController();
  #cause = "";
  /** @type {Lease | undefined} */
  #fastLease;
  /** @type {NodeJS.Timeout | undefined} */
  #watchdog;

  /** @param {Session} session @param {Json} request @param {number} number */
  constructor(session, request, number) {
    /** @type {string} */
    this.name = request.name;
    this.number = number;
    this.signal = this.#ended.signal;
    this.#fast = this.name.startsWith("fast/");
    this.#session = session;
    this.#request = { ...request, session_id: session.id, number };
  }

  /** @param {string} cause */
  end(cause) {
    if (this.#cause) return;
    this.#cause = cause;
    clearTimeout(this.#watchdog);
    this.#fastLease?.end(cause);
    this.#ended.abort(this.lost(cause));
  }

  /** Returns why the claim is over, or an empty string. */
  loss() {
    const cause = this.#cause || this.#session.lease.loss() || this.#fastLease?.loss();
    if (cause) this.end(cause);
    return this.#cause;
  }

  /** @param {string} cause @param {ErrorOptions} [options] */
  lost(cause, options) {
    return new LostError(`lock ${JSON.stringify(this.name)} is lost: ${cause}`, options);
  }

  check() {
    if (this.loss()) throw this.signal.reason;
  }

  #shorterLease() {
    const { lease } = this.#session;
    return this.#fastLease && this.#fastLease.expires < lease.expires ? this.#fastLease : lease;
  }

  /** Aborts the signal when the lease runs out, whatever a renewal is doing. Its timer also keeps the process alive. */
  #watch() {
    if (this.loss()) return;
    const { expires } = this.#shorterLease();
    this.#watchdog = setTimeout(() => this.#watch(), Math.min(Math.max(expires - now(), 1), POLL));
  }

  /** @param {number} until @param {number} deadline @param {Hedge} [hedge] */
  async #ask(until, deadline, hedge) {
    const request = () => {
      this.check();
      return { ...this.#request, wait_ms: Math.ceil(Math.min(Math.max(until - now(), 0), MAX_WAIT)) };
    };
    const { transport, patience } = this.#session;
    const answer = await transport.call("Acquire", request, {
      deadline,
      patience,
      hedge,
      signal: this.signal,
      expect: ["SESSION", "CLAIM_ENDED"],
      longestWait: this.#session.lease.length / 0.7 / 4, // a quarter of the TTL
    });
    this.#notice(answer);
    return answer;
  }

  /** @param {Answer} answer */
  #notice({ reason }) {
    if (reason !== "SESSION") return;
    // For a fast name, perhaps only the session in the slot has ended.
    if (this.#fast) this.#session.lease.renewSoon();
    else this.#session.lease.end(SESSION_ENDED);
  }

  /**
   * Returns the grant. After LostError the caller may ask again, with a new claim.
   * @param {number} until @param {number} deadline
   */
  async acquire(until, deadline) {
    for (;;) {
      const answer = await this.#ask(until, deadline);
      const { waiting, granted, token, holder = "", waiters = 0, lease_ms: length } = answer.body;
      if (waiting) continue;
      if (!granted) {
        this.#session.forget(this);
        if (answer.reason || now() < until) throw await sleep(PAUSE, new LostError("the wait has ended"));
        const state = holder ? `held by ${JSON.stringify(holder)}` : "not free: a lock delay or an earlier waiter comes first";
        throw Object.assign(new HeldError(`lock ${JSON.stringify(this.name)} is ${state}`), {
          holder,
          waiters,
        });
      }
      this.check();
      if (this.#fast) {
        if (!(now() - answer.sent < length / 2)) {
          await sleep(PAUSE);
          continue; // too little is left for a renewal with failover
        }
        this.#keepFast(new Lease(answer, (cause) => this.end(cause)), token);
      }
      this.inUse = true;
      this.#watch();
      return answer.body;
    }
  }

  /** @param {Lease} lease @param {string} token */
  #keepFast(lease, token) {
    this.#fastLease = lease;
    lease.keep(async (hedge) => {
      const answer = await this.#ask(0, lease.expires, hedge);
      if (!answer.body.granted || answer.body.token !== token) throw new LostError(`its fast-tier slot was lost, or ${FORCED_OUT}`);
      return answer;
    });
  }

  /** Ends the hold. Returns why it had been lost, or an empty string. */
  async leave() {
    const cause = this.loss();
    const lease = this.#shorterLease();
    const expired = now() >= lease.expires;
    this.end(expired ? "the lease ran out" : "its work has returned");
    if (expired) {
      // The hold expires too, so that its lock delay applies.
      lease.end(this.#cause);
      this.#session.mustExpire = true;
      this.#session.forget(this);
      return this.#cause;
    }
    const answer = await this.#release(FAILOVER_TIME).catch(() => void this.abandon());
    if (cause || !answer?.reason || answer.repeated) return cause;
    return answer.reason === "SESSION" ? SESSION_ENDED : `the cluster no longer had the hold: perhaps ${FORCED_OUT}`;
  }

  /** @param {number} timeout */
  async #release(timeout) {
    const { id, lease, transport, patience } = this.#session;
    const [begun, deadline] = [now(), now() + timeout];
    const request = () => {
      if (now() - begun > FAILOVER_TIME) lease.check(); // the claim expires with its session
      return { session_id: id, name: this.name, number: this.number };
    };
    const answer = await transport.call("Release", request, { deadline, patience, expect: ["SESSION", "NOT_HELD", "INVALID"] });
    this.#notice(answer);
    this.#session.forget(this);
    return answer;
  }

  /** Releases a claim that no work uses, which would last as long as the session. It settles after the first call, and never rejects. */
  async abandon() {
    this.end("it was given up");
    this.inUse = false;
    await this.#release(CALL_TIMEOUT).catch(() => setTimeout(() => this.#session.lease.loss() || this.abandon(), 100).unref());
  }
}
