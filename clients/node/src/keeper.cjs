// The current session of a client.

"use strict";

const { now, nowAtLeast } = require("./clock.cjs");
const { HeldError, LostError } = require("./errors.cjs");
const { Session } = require("./session.cjs");
const { sleep } = require("./timer.cjs");
const { CALL_TIMEOUT, FAILOVER_TIME } = require("./transport.cjs");

/** @import { Cancellation } from "./cancellation.cjs" */
/** @import { Json, Transport } from "./transport.cjs" */

/** For the release of a wait that was given up. */
const GRACE = 1000;

/** Opens a session on demand, and another after its loss. */
class SessionKeeper {
  #transport;
  #request;
  /** @type {Session | undefined} */
  #session;
  /** @type {Promise<void> | undefined} */
  #opening;

  /** @param {Transport} transport @param {Json} request */
  constructor(transport, request) {
    this.#transport = transport;
    this.#request = request;
  }

  /**
   * Returns a granted claim, in whichever session.
   * @param {Json} request @param {number} timeout @param {Cancellation} cancellation
   */
  async acquire(request, timeout, cancellation) {
    const until = now() + timeout;
    const deadline = until + (timeout ? FAILOVER_TIME : CALL_TIMEOUT);
    for (;;) {
      const session = await this.#current(deadline, cancellation);
      cancellation.throwIfCancelled();
      const claim = session.claim(request);
      const unsubscribe = cancellation.subscribe(() => claim.end("it was given up"));
      try {
        const grant = await claim.acquire(until, deadline);
        claim.check(nowAtLeast());
        return { claim, grant };
      } catch (error) {
        if (error instanceof HeldError) throw error;
        const released = claim.abandon();
        if (error instanceof LostError && !cancellation.cancelled) continue;
        // The error may end the process.
        await Promise.race([released, sleep(Math.max(Math.min(deadline - now(), GRACE), 0), { ref: false })]);
        throw cancellation.cancelled ? cancellation.reason : error;
      } finally {
        unsubscribe();
      }
    }
  }

  /** @param {number} deadline @param {Cancellation} cancellation */
  async #current(deadline, cancellation) {
    if (deadline === Infinity && !this.#session) deadline = now() + CALL_TIMEOUT; // a wrong address must not look like a long wait
    for (;;) {
      cancellation.throwIfCancelled();
      if (this.#session && !this.#session.lease.loss(nowAtLeast())) return this.#session;
      if (now() >= deadline) throw this.#transport.unavailable();
      if (this.#opening)
        await Promise.race([this.#opening.catch(() => {}), sleep(100)]); // it has another call's deadline and cancellation
      else await (this.#opening = this.#open(deadline, cancellation).finally(() => (this.#opening = undefined)));
    }
  }

  /** @param {number} deadline @param {Cancellation} cancellation */
  async #open(deadline, cancellation) {
    const answer = await this.#transport.call("OpenSession", () => this.#request, {
      deadline,
      patience: this.#transport.patience(),
      cancellation,
    });
    this.#session = new Session(this.#transport, answer);
  }

  async close() {
    await this.#session?.close();
    this.#transport.close();
  }
}

exports.SessionKeeper = SessionKeeper;
