// Cancellation of calls. An AbortController for each would cost more than the call itself.

"use strict";

class Cancellation {
  /** @type {(() => unknown) | undefined} */
  #makeReason;
  /** @type {unknown} */
  #reason;
  /** @type {Set<() => void> | undefined} */
  #listeners;

  get cancelled() {
    return this.#makeReason !== undefined;
  }

  get reason() {
    return (this.#reason ??= this.#makeReason?.());
  }

  /** @param {() => unknown} makeReason runs only if the reason is read, since an error is costly */
  cancel(makeReason) {
    if (this.cancelled) return;
    this.#makeReason = makeReason;
    this.#listeners?.forEach((listener) => listener());
    this.#listeners = undefined;
  }

  throwIfCancelled() {
    if (this.cancelled) throw this.reason;
  }

  /**
   * Calls the listener on cancellation, or at once if that is past. Returns a function that unsubscribes.
   * @param {() => void} listener
   */
  subscribe(listener) {
    if (this.cancelled) listener();
    else (this.#listeners ??= new Set()).add(listener);
    return () => void this.#listeners?.delete(listener);
  }

  /** Is cancelled with the parent, until the returned function is called. @param {Cancellation} parent */
  follow(parent) {
    return parent.subscribe(() => this.cancel(() => parent.reason));
  }

  toSignal() {
    const controller = new AbortController();
    this.subscribe(() => controller.abort(this.reason));
    return controller.signal;
  }
}

/** @type {WeakMap<AbortSignal, Set<() => void>>} */
const subscribers = new WeakMap();

/** @this {AbortSignal} */
function notify() {
  subscribers.get(this)?.forEach((listener) => listener());
}

/**
 * Subscribes to a caller's signal, and returns a function that unsubscribes.
 * All subscribers share one listener, since Node warns of a leak at the eleventh.
 * @param {AbortSignal} signal @param {() => void} listener
 */
function onAbort(signal, listener) {
  const listeners = subscribers.get(signal) ?? new Set();
  if (listeners.size === 0) signal.addEventListener("abort", notify);
  subscribers.set(signal, listeners.add(listener));
  return () => {
    if (listeners.delete(listener) && listeners.size === 0) signal.removeEventListener("abort", notify);
  };
}

exports.Cancellation = Cancellation;
exports.onAbort = onAbort;
