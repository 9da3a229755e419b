// The order in which waiting calls take turns. http.test.js runs out of real descriptors.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";
import { advance } from "./clock.cjs";

const require = createRequire(createRequire(import.meta.url).resolve("quorumlock"));
const { Cancellation } = require("./cancellation.cjs");
const { sleep } = require("./timer.cjs");
const { EVICTED, waits } = require("./waits.cjs");

test("a shortage halves the waiting calls, and the others take turns until the limit is lifted", async () => {
  const calls = Array.from({ length: 9 }, () => new Cancellation());
  for (const call of calls.slice(0, 4)) assert.equal(waits.enter(call, Infinity), undefined);
  const { generation } = waits;
  waits.reduce(generation);
  waits.reduce(generation);
  assert.deepEqual(
    calls.slice(0, 4).map((call) => call.reason),
    [undefined, undefined, EVICTED, EVICTED],
  );
  assert.equal(waits.enter(new Cancellation(), 0), undefined, "a try never waits");

  const resumed = [];
  const enqueue = (i, timeout = Infinity) => waits.enter(calls[i], timeout).then(() => resumed.push(i));
  const queued = [enqueue(4), enqueue(5), enqueue(6), enqueue(7), enqueue(8, 1)];
  calls[4].cancel(() => "aborted");
  waits.leave(calls[2]); // an evicted call has no turn to pass on
  waits.leave(calls[0]);
  await queued[4];
  assert.deepEqual(resumed, [4, 5, 8]);

  await advance(10_000, sleep(1)); // the short timer makes the others notice
  await Promise.all(queued);
  assert.deepEqual(resumed, [4, 5, 8, 6, 7]);
});
