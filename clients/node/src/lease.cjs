// Leases and their renewal. docs/design/clients.md has the safety argument.

"use strict";

const { now, nowAtLeast } = require("./clock.cjs");
const { LostError } = require("./errors.cjs");
const { POLL, Timer } = require("./timer.cjs");

/** @import { Answer, Hedge } from "./transport.cjs" */

const UNEXPLAINED = "no renewal was answered in time, the process or its event loop was paused, or the clock went back";

/** For how long a session or a fast lock may be relied on. Once it is over, no renewal revives it. */
class Lease {
  expires = -Infinity;
  length = 0;
  #due = -Infinity;
  #cause = "";
  /** Of the renewal under way. */
  #failure = "";
  /** @type {Timer | undefined} */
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
    this.#due = Math.max(this.#due, sent + this.length / 3);
    this.#failure = "";
  }

  renewSoon() {
    this.#due = -Infinity;
  }

  /** @param {string} cause */
  end(cause) {
    if (this.#cause) return;
    this.#cause = cause;
    this.#timer?.cancel();
    this.#onEnd(cause);
  }

  /** Returns why the lease is over, or an empty string. */
  loss(at = now()) {
    if (at >= this.expires) this.end(`the lease ran out (${this.#failure || UNEXPLAINED})`);
    return this.#cause;
  }

  check() {
    if (this.loss()) throw new LostError(this.#cause);
  }

  /**
   * Renews in the background until the lease is over. renew throws LostError to end it.
   * A slow replica cannot be told from a frozen one, so a late renewal stays open while another begins elsewhere.
   * @param {(hedge: Hedge) => Promise<Answer>} renew
   */
  keep(renew) {
    /** @type {number[]} */
    const pending = [];
    let earliest = -Infinity;
    const attempt = async () => {
      earliest = now() + Math.max(this.length / 8, 20);
      try {
        const answer = await renew({ until: earliest, pending });
        this.check();
        this.#extend(answer);
      } catch (error) {
        if (error instanceof LostError) this.end(error.message);
        else this.#failure = /** @type {Error} */ (error).message;
      }
    };
    const step = (at = now()) => {
      if (at >= Math.max(this.#due, earliest)) attempt();
      if (!this.loss(at)) this.#timer = new Timer(Math.min(Math.max(this.#due, earliest) - at, POLL), step, { ref: false });
    };
    step(nowAtLeast());
  }
}

exports.Lease = Lease;
