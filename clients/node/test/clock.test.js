// Fake timers, and clocks that misbehave.

import assert from "node:assert/strict";
import os from "node:os";
import { test } from "node:test";
import { reads, shift, suspend } from "./clock.cjs";
import { LostError } from "quorumlock";
import { holdUntilRenewal } from "./faked.cjs";
import { HANG_UP, LEASE, NO_SESSION, node, serve } from "./service.js";

test("mock timers stop neither retries nor renewals", async (t) => {
  const { url, script } = await serve(t);
  Object.assign(script, { Acquire: [HANG_UP], KeepAlive: [NO_SESSION] });
  t.mock.timers.enable();
  const error = await holdUntilRenewal(url, (time) => t.mock.timers.tick(time));
  assert.match(error.message, /no longer has the session/);
});

test("nor do mock timers that precede the import", async (t) => {
  const { url, script } = await serve(t);
  Object.assign(script, { Acquire: [HANG_UP], KeepAlive: [NO_SESSION] });
  const program = `
    const { timers } = require("node:test").mock;
    timers.enable();
    require("./faked.cjs").holdUntilRenewal(process.argv[1], (time) => timers.tick(time)).then((error) => console.log(error.message));`;
  assert.match(await node(t, ["-e", program, url]), /no longer has the session/);
});

test("a clock that was faked and restored leaves leases alone", async (t) => {
  const { client, sent, use } = await serve(t);
  for (const [object, method] of [
    [performance, "now"],
    [Date, "now"],
    [process, "uptime"],
    [os, "uptime"],
  ]) {
    t.mock.method(object, method, () => 1e13);
  }
  await use();
  t.mock.restoreAll();
  await assert.rejects(
    client.lock("a", () => suspend(LEASE)),
    { name: "LostError", message: /lease ran out/ },
  );
  assert.deepEqual(sent("Acquire", "session_id"), ["s1", "s1"]);
});

for (const clock of ["process", "system"]) {
  test(`a hold is lost if the uptime of the ${clock} goes back`, async (t) => {
    const { client, sent } = await serve(t);
    const goBack = ({ check }) => {
      shift[clock] -= LEASE * 10;
      assert.throws(check, LostError);
    };
    await assert.rejects(client.lock("a", goBack), (error) => !error.cause && /clock went back/.test(error.message));
    assert.deepEqual(sent("Release"), []);

    // The next lease is counted from the new reading.
    assert.equal(await client.lock("a", () => "held"), "held");
    await assert.rejects(
      client.lock("a", () => suspend(LEASE)),
      LostError,
    );
  });
}

test("an uptime that is rounded down to seconds is no loss", async (t) => {
  const { client } = await serve(t);
  await client.lock("a", ({ check }) => {
    shift.system -= 990;
    assert.doesNotThrow(check);
    shift.system += 990;
  });
});

test("a lock reads the uptime at the call, the grant and the release", async (t) => {
  const { use } = await serve(t);
  const counts = [];
  for (let i = 0; i < 10; i++) {
    const before = reads.system;
    await use("fast/a");
    counts.push(reads.system - before);
  }
  assert.equal(Math.min(...counts), 3); // the session's timer adds to some
});
