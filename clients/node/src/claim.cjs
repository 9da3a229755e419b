// One wait for a lock, and the hold that it becomes.

"use strict";

const { Cancellation } = require("./cancellation.cjs");
const { now, nowAtLeast } = require("./clock.cjs");
const { HeldError, LostError } = require("./errors.cjs");
const { Lease } = require("./lease.cjs");
const { POLL, sleep, Timer } = require("./timer.cjs");
const { CALL_TIMEOUT, FAILOVER_TIME } = require("./transport.cjs");
const { EVICTED, waits } = require("./waits.cjs");

/** @import { Session } from "./session.cjs" */
/** @import { Answer, Hedge, Json } from "./transport.cjs" */

const SESSION_ENDED = "the cluster no longer has the session: it expired, an operator closed it, or the cluster was re-created";
const FORCED_OUT = "an operator released it by force";
/** Before asking again after an answer that was of no use. */
const PAUSE = 20;
/** Each repeat of Acquire counts anew. */
const MAX_WAIT = 3_600_000;

class NumberedClaim {
  inUse = false;
  ended = new Cancellation();
  #session;
  #request;
  #fast;
  #cause = "";
  /** @type {Lease | undefined} */
  #fastLease;
  /** @type {Timer | undefined} */
  #watchdog;

  /** @param {Session} session @param {Json} request @param {number} number */
  constructor(session, request, number) {
    /** @type {string} */
    this.name = request.name;
    this.number = number;
    this.#fast = this.name.startsWith("fast/");
    this.#session = session;
    this.#request = Object.assign({ session_id: session.id, number, wait_ms: 0 }, request);
  }

  /** @param {string} cause */
  end(cause) {
    if (this.#cause) return;
    this.#cause = cause;
    this.#watchdog?.cancel();
    this.#fastLease?.end(cause);
    this.ended.cancel(() => this.lost(cause));
  }

  /** Returns why the claim is over, or an empty string. */
  loss(at = now()) {
    const cause = this.#cause || this.#session.lease.loss(at) || this.#fastLease?.loss(at);
    if (cause) this.end(cause);
    return this.#cause;
  }

  /** @param {string} cause @param {ErrorOptions} [options] */
  lost(cause, options) {
    return new LostError(`lock ${JSON.stringify(this.name)} is lost: ${cause}`, options);
  }

  check(at = now()) {
    if (this.loss(at)) throw this.ended.reason;
  }

  #shorterLease() {
    const { lease } = this.#session;
    return this.#fastLease && this.#fastLease.expires < lease.expires ? this.#fastLease : lease;
  }

  /** Aborts the signal when the lease runs out, whatever a renewal is doing. Its timer also keeps the process alive. */
  #watch(at = now()) {
    if (this.loss(at)) return;
    this.#watchdog = new Timer(Math.min(this.#shorterLease().expires - at, POLL), () => this.#watch());
  }

  /** @param {number} until @param {number} deadline @param {Cancellation} cancellation @param {Hedge} [hedge] */
  async #ask(until, deadline, cancellation, hedge) {
    const request = () => {
      const at = nowAtLeast();
      this.check(at);
      return { ...this.#request, wait_ms: Math.ceil(Math.min(Math.max(until - at, 0), MAX_WAIT)) };
    };
    const { transport, patience } = this.#session;
    const answer = await transport.call("Acquire", request, {
      deadline,
      patience,
      hedge,
      cancellation,
      expect: ["SESSION", "CLAIM_ENDED"],
      longestWait: this.#session.lease.length / 0.7 / 4, // a quarter of the TTL
    });
    this.#notice(answer);
    return answer;
  }

  /**
   * Asks once the limit on waiting calls allows it. Returns nothing if the call had to give up its connection.
   * @param {number} until @param {number} deadline
   */
  async #wait(until, deadline) {
    const call = new Cancellation();
    const unfollow = call.follow(this.ended);
    try {
      await waits.enter(call, until - nowAtLeast());
      return await this.#ask(until, deadline, call);
    } catch (error) {
      if (error !== EVICTED) throw error;
    } finally {
      unfollow();
      waits.leave(call);
    }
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
      const answer = await this.#wait(until, deadline);
      const at = now();
      if (!answer || answer.body.waiting) continue;
      const { granted, token, holder = "", waiters = 0, lease_ms: length } = answer.body;
      if (!granted) {
        this.#session.forget(this);
        if (answer.reason || at < until) {
          await sleep(PAUSE);
          throw new LostError("the wait has ended");
        }
        const state = holder ? `held by ${JSON.stringify(holder)}` : "not free: a lock delay or an earlier waiter comes first";
        throw Object.assign(new HeldError(`lock ${JSON.stringify(this.name)} is ${state}`), {
          holder,
          waiters,
        });
      }
      this.check(at);
      if (this.#fast) {
        if (!(at - answer.sent < length / 2)) {
          await sleep(PAUSE);
          continue; // too little is left for a renewal with failover
        }
        this.#keepFast(new Lease(answer, (cause) => this.end(cause)), token);
      }
      this.inUse = true;
      this.#watch(at);
      return answer.body;
    }
  }

  /** @param {Lease} lease @param {string} token */
  #keepFast(lease, token) {
    this.#fastLease = lease;
    lease.keep(async (hedge) => {
      const answer = await this.#ask(0, lease.expires, this.ended, hedge);
      if (!answer.body.granted || answer.body.token !== token) throw new LostError(`its fast-tier slot was lost, or ${FORCED_OUT}`);
      return answer;
    });
  }

  /** Ends the hold. Returns why it had been lost, or an empty string. */
  async leave() {
    const at = now();
    const cause = this.loss(at);
    const lease = this.#shorterLease();
    const expired = at >= lease.expires;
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
    const begun = nowAtLeast();
    const deadline = begun + timeout;
    const request = () => {
      if (nowAtLeast() - begun > FAILOVER_TIME) lease.check(); // the claim expires with its session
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
    await this.#release(CALL_TIMEOUT).catch(() => new Timer(100, () => this.#session.lease.loss() || this.abandon(), { ref: false }));
  }
}

exports.SESSION_ENDED = SESSION_ENDED;
exports.FORCED_OUT = FORCED_OUT;
exports.NumberedClaim = NumberedClaim;
