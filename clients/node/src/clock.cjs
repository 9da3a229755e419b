// The clock that leases are counted on, in milliseconds.

"use strict";

const { os } = require("./builtins.cjs");

// Fake timers replace Date, performance and process.hrtime, but not these. A later spy on them has no effect either.
const processUptime = process.uptime;
const systemUptime = process.platform === "linux" ? os.uptime : undefined;

const LONGEST_LEASE = 2 ** 32;
/** Without a free descriptor for /proc/uptime, libuv rounds the system's uptime down to seconds. */
const ROUNDING = 1000;

let lastUptime = (systemUptime?.() ?? 0) * 1000;
let reading = processUptime() * 1000;
let elapsed = 0;
/** What now() is ahead of monotonic(). It only grows. */
let offset = 0;
/** The largest difference seen between the system's uptime and monotonic(). A suspend widens it. */
let gap = lastUptime;

/** Nobody knows how much time has passed once a clock has gone back, so all leases end. */
function expireLeases() {
  offset += LONGEST_LEASE;
}

/** Returns a time that never goes back. On Linux, it leaves out suspend. */
function monotonic() {
  const previous = reading;
  reading = processUptime() * 1000;
  if (reading >= previous) elapsed += reading - previous;
  else expireLeases();
  return elapsed;
}

/** Returns a lower bound of now(), without a system call: it misses a suspend since the last call of now(). */
function nowAtLeast() {
  return monotonic() + offset;
}

/** Returns the time, including suspend. On Linux, that comes from the system's uptime, in steps of 10 ms. */
function now() {
  if (!systemUptime) return nowAtLeast();
  const uptime = systemUptime() * 1000;
  const time = monotonic();
  if (uptime < lastUptime - ROUNDING) {
    expireLeases();
    gap = uptime - time;
  } else if (uptime - time > gap) {
    offset += uptime - time - gap;
    gap = uptime - time;
  }
  lastUptime = uptime;
  return time + offset;
}

module.exports = { monotonic, now, nowAtLeast };
