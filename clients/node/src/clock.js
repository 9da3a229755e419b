// The clock that leases are counted on.

import os from "node:os";

const linux = process.platform === "linux";
let offset = linux ? -Infinity : 0;

/**
 * Returns milliseconds, including suspend. On Linux, performance.now leaves that out, and the uptime has it in steps of 10 ms.
 * The offset between the two only grows, so the result is never slower than performance.now.
 */
export function now() {
  if (linux) offset = Math.max(offset, os.uptime() * 1000 - performance.now());
  return performance.now() + offset;
}

/** Timers stop during suspend, so no wait for a moment of the clock is longer. */
export const POLL = 500;
