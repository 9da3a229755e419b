// A program's test with fake timers. The lock service must answer the first renewal with REASON_SESSION.

"use strict";

const { suspend } = require("./clock.cjs");

/** Returns the error of a hold that lasts until its renewal. It loads the client, so timers may be faked before that. */
async function holdUntilRenewal(url, tick) {
  const { Client } = require("quorumlock");
  const client = new Client(url);
  const work = async ({ check, signal }) => {
    tick(3_600_000);
    check();
    suspend(300_000);
    await new Promise((resolve) => signal.addEventListener("abort", resolve));
  };
  try {
    return await client.lock("a", work).catch((error) => error);
  } finally {
    await client.close();
  }
}

module.exports = { holdUntilRenewal };
