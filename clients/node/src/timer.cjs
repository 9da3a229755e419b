// Timers that run in real time, whatever a test library has installed.
//
// Fake timers replace the globals, node:timers and node:timers/promises, perhaps before this module is loaded.
// They leave alone the timeout of Atomics.waitAsync. One such timeout serves all timers, so starting one is cheap.

"use strict";

const { MessageChannel } = require("./builtins.cjs");
const { monotonic } = require("./clock.cjs");

/** Timers stop during suspend, so no wait for a moment of now() is longer. */
const POLL = 500;
/** The least time between two scans of all timers. */
const RESOLUTION = 4;

const neverNotified = new Int32Array(new SharedArrayBuffer(4));
/** @type {Set<Timer>} */
const timers = new Set();
let nextScan = Infinity;

/** @type {InstanceType<typeof MessageChannel> | undefined} Keeps the process alive, which waitAsync does not. */
let channel;
let refs = 0;

class Timer {
  #ref;

  /** @param {number} delay may be Infinity @param {() => void} callback @param {{ref?: boolean}} options ref keeps the process alive */
  constructor(delay, callback, { ref = true } = {}) {
    this.due = monotonic() + delay;
    this.callback = callback;
    this.#ref = ref;
    if (ref && refs++ === 0) (channel ??= new MessageChannel()).port1.ref();
    timers.add(this);
    scanAt(this.due);
  }

  cancel() {
    if (timers.delete(this) && this.#ref && --refs === 0) channel?.port1.unref();
  }
}

/** @param {number} due */
async function scanAt(due) {
  if (due >= nextScan) return;
  nextScan = due;
  await Atomics.waitAsync(neverNotified, 0, 0, Math.max(Math.ceil(due - monotonic()), RESOLUTION)).value;
  if (nextScan === due) scan();
}

function scan() {
  const time = monotonic();
  const expired = [];
  let next = Infinity;
  for (const timer of timers) {
    if (timer.due <= time) expired.push(timer);
    else next = Math.min(next, timer.due);
  }
  nextScan = Infinity;
  scanAt(next);
  for (const timer of expired) {
    if (!timers.has(timer)) continue; // an earlier callback has cancelled it
    timer.cancel();
    timer.callback();
  }
}

/** @param {number} delay @param {{ref?: boolean}} [options] @returns {Promise<void>} */
function sleep(delay, options) {
  return new Promise((resolve) => new Timer(delay, resolve, options));
}

exports.POLL = POLL;
exports.sleep = sleep;
exports.Timer = Timer;
