// A limit on waiting calls, for a process that has run out of file descriptors.
//
// Each waiting call occupies a connection, so enough of them would leave none for renewals and releases.
// A claim keeps its place in the lock's queue between calls, so the calls can take turns.

"use strict";

const { Timer } = require("./timer.cjs");

/** @import { Cancellation } from "./cancellation.cjs" */

/** The reason with which a call is cancelled to free its descriptor. */
const EVICTED = Symbol("evicted");
/** The shortage may have had another cause, and be over. */
const LIMIT_LASTS = 10_000;

class WaitLimiter {
  /** Counts the reductions of the limit. */
  generation = 0;
  #limit = Infinity;
  /** @type {Set<Cancellation>} */
  #active = new Set();
  /** @type {Map<Cancellation, () => void>} in arrival order, with the function that resumes each */
  #queue = new Map();
  /** @type {Timer | undefined} */
  #expiry;

  /**
   * Admits a call, or enqueues it. The promise also resolves on cancellation, and after the timeout, when the call no longer waits for a lock.
   * @param {Cancellation} call @param {number} timeout
   * @returns {Promise<void> | undefined}
   */
  enter(call, timeout) {
    if (timeout <= 0) return;
    if (this.#active.size < this.#limit) return void this.#active.add(call);
    return new Promise((resolve) => {
      const resume = () => {
        this.#queue.delete(call);
        timer.cancel();
        resolve();
      };
      const timer = new Timer(timeout, resume);
      this.#queue.set(call, resume);
      call.subscribe(resume);
    });
  }

  /** @param {Cancellation} call */
  leave(call) {
    if (this.#active.delete(call)) this.#admit();
  }

  #admit() {
    for (const [call, resume] of this.#queue) {
      if (this.#active.size >= this.#limit) return;
      this.#active.add(call);
      resume();
    }
  }

  /**
   * Halves the number of waiting calls, after a connection found no descriptor. Those that failed together count once.
   * @param {number} generation as of the start of that connection
   */
  reduce(generation) {
    if (generation !== this.generation) return;
    this.generation++;
    this.#limit = Math.max(this.#active.size >> 1, 1);
    for (const call of [...this.#active].slice(this.#limit)) {
      this.#active.delete(call);
      call.cancel(() => EVICTED);
    }
    const lift = () => {
      this.#limit = Infinity;
      this.#admit();
    };
    this.#expiry?.cancel();
    this.#expiry = new Timer(LIMIT_LASTS, lift, { ref: false });
  }
}

/** All clients share it, as they share the descriptors. */
const waits = new WaitLimiter();

exports.EVICTED = EVICTED;
exports.waits = waits;
