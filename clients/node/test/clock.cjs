// Clocks to move. The client keeps the functions that it finds when it is loaded, so load this first.

"use strict";

const os = require("node:os");

/** In milliseconds. */
const shift = { system: 0, process: 0 };
const reads = { system: 0 };

const [systemUptime, processUptime] = [os.uptime, process.uptime];
os.uptime = () => {
  reads.system++;
  return systemUptime() + shift.system / 1000;
};
process.uptime = () => processUptime() + shift.process / 1000;

/** Moves the system's uptime, by more than its resolution beyond the given time, and returns then. */
function suspend(milliseconds, then) {
  shift.system += milliseconds + 20;
  return then;
}

/** Moves both clocks, so that timers fire too. */
function advance(milliseconds, then) {
  shift.process += milliseconds;
  return suspend(milliseconds, then);
}

module.exports = { advance, reads, shift, suspend };
