// The current session of a client.

import { setTimeout as sleep } from "node:timers/promises";
import { now } from "./clock.js";
import { HeldError, LostError, RefusedError } from "./errors.js";
import { Session } from "./session.js";
import { CALL_TIMEOUT, FAILOVER_TIME } from "./transport.js";

/** @import { Json, Transport } from "./transport.js" */

/** For the release of a wait that was given up. */
const GRACE = 1000;

/** Opens a session on demand, and another after its loss. */
export class SessionKeeper {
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
   * @param {Json} request @param {number} timeout @param {AbortSignal} signal
   */
  async acquire(request, timeout, signal) {
    const until = now() + timeout;
    const deadline = until + (timeout ? FAILOVER_TIME : CALL_TIMEOUT);
    for (;;) {
      const session = await this.#current(deadline, signal);
      signal.throwIfAborted();
      const claim = session.claim(request);
      const cancel = () => claim.end("it was given up");
      signal.addEventListener("abort", cancel);
      try {
        const grant = await claim.acquire(until, deadline);
        claim.check();
        return { claim, grant };
      } catch (error) {
        if (error instanceof HeldError) throw error;
        const released = claim.abandon();
        if (error instanceof LostError && !signal.aborted) continue;
        // The error may end the process.
        await Promise.race([released, sleep(Math.max(Math.min(deadline - now(), GRACE), 0), undefined, { ref: false })]);
        throw signal.aborted ? signal.reason : error;
      } finally {
        signal.removeEventListener("abort", cancel);
      }
    }
  }

  /** @param {number} deadline @param {AbortSignal} signal */
  async #current(deadline, signal) {
    if (deadline === Infinity && !this.#session) deadline = now() + CALL_TIMEOUT; // a wrong address must not look like a long wait
    for (;;) {
      signal.throwIfAborted();
      if (this.#session && !this.#session.lease.loss()) return this.#session;
      if (now() >= deadline) throw this.#transport.unavailable();
      if (this.#opening)
        await Promise.race([this.#opening.catch(() => {}), sleep(100)]); // it has another call's deadline and signal
      else await (this.#opening = this.#open(deadline, signal).finally(() => (this.#opening = undefined)));
    }
  }

  /** @param {number} deadline @param {AbortSignal} signal */
  async #open(deadline, signal) {
    const answer = await this.#transport.call("OpenSession", () => this.#request, {
      deadline,
      patience: this.#transport.patience(),
      signal,
    });
    if (!answer.body.numbered) throw new RefusedError("the server has no numbered sessions: the cluster needs feature level 10");
    this.#session = new Session(this.#transport, answer);
  }

  async close() {
    await this.#session?.close();
    this.#transport.close();
  }
}
