// Leases and their renewal. docs/design/clients.md has the safety argument.

import { now, POLL } from "./clock.js";
import { LostError } from "./errors.js";

/** @import { Answer } from "./transport.js" */

/** For how long a session or a fast lock may be relied on. Once it is over, no renewal revives it. */
export class Lease {
  expires = -Infinity;
  length = 0;
  #due = 0;
  #cause = "";
  /** Of the renewal under way. */
  #failure = "";
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  #onEnd;

  /** @param {Answer} answer @param {(cause: string) => void} onEnd */
  constructor(answer, onEnd) {
    this.#onEnd = onEnd;
    this.#extend(answer);
  }

  /** @param {Answer} answer */
  #extend({ body, sent }) {
    this.length = body.lease_ms ?? 0;
    this.expires = Math.max(this.expires, sent + this.length);
    this.#due = sent + Math.max(this.length / 3, 50);
    this.#failure = "";
  }

  /** @param {string} cause */
  end(cause) {
    if (this.#cause) return;
    this.#cause = cause;
    clearTimeout(this.#timer);
    this.#onEnd(cause);
  }

  /** Returns why the lease is over, or an empty string. */
  loss() {
    if (now() >= this.expires) {
      this.end(`the lease ran out (${this.#failure || "no renewal was answered in time, or the process or its event loop was paused"})`);
    }
    return this.#cause;
  }

  check() {
    if (this.loss()) throw new LostError(this.#cause);
  }

  /**
   * Renews in the background until the lease is over. renew throws LostError to end it.
   * @param {() => Promise<Answer>} renew
   */
  keep(renew) {
    const step = async () => {
      try {
        if (now() >= this.#due) {
          const answer = await renew();
          this.check();
          this.#extend(answer);
        }
      } catch (error) {
        if (error instanceof LostError) this.end(error.message);
        else [this.#failure, this.#due] = [/** @type {Error} */ (error).message, now() + 100];
      }
      this.keep(renew);
    };
    if (!this.loss()) this.#timer = setTimeout(step, Math.min(Math.max(this.#due - now(), 1), POLL)).unref();
  }
}
