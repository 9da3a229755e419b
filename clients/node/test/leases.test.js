// When a hold ends, and what is sent then.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { suspend } from "./clock.cjs";
import { ClosedError, LostError } from "quorumlock";
import { GRANT, HANG_UP, LEASE, never, NO_SESSION, NOT_HELD, refusal, serve, TOKEN } from "./service.js";

const DENIED = refusal(403, "permission_denied", "DENIED");
/** The release of the unknown claim shows that the client has read this answer. */
const RENEWED = { lease_ms: LEASE, lost: [{ name: "b", number: "77" }] };

/** A failed assertion in the work would be the cause of the error. */
const lost = (message) => (error) => {
  assert.ifError(error.cause);
  assert.ok(error instanceof LostError, error);
  assert.match(error.message, message);
  return true;
};

test("a hold ends with its work", async (t) => {
  const { client, sent, use } = await serve(t);
  const hold = await use();
  assert.equal(hold.token, TOKEN);
  assert.throws(hold.check, LostError);
  assert.ok(hold.signal.aborted);
  assert.equal(await client.lock("a", async () => "result"), "result");
  await client.close();
  assert.deepEqual(sent("Acquire"), [1, 2]);
  assert.deepEqual(sent("Release"), [1, 2]);
  assert.deepEqual(sent("CloseSession", "session_id"), ["s1"]);
});

test("check counts suspend, without a turn of the event loop", async (t) => {
  const { client, sent, use } = await serve(t);
  const work = ({ check, signal }) => {
    suspend(LEASE);
    assert.throws(check, LostError);
    assert.ok(signal.reason instanceof LostError);
  };
  await assert.rejects(client.lock("a", work), lost(/lease ran out/));
  await use();
  assert.deepEqual(sent("Acquire", "session_id"), ["s1", "s2"]);
  assert.deepEqual(sent("Release", "session_id"), ["s2"]); // the first must expire, for its lock delay
});

test("the signal aborts without a check", async (t) => {
  const { client } = await serve(t);
  await assert.rejects(
    client.lock("a", ({ signal }) => suspend(LEASE, once(signal, "abort"))),
    lost(/lease ran out/),
  );
});

test("a lease counts from before the request", async (t) => {
  const { client, script, called } = await serve(t);
  script.KeepAlive = [() => suspend(LEASE * 0.4, RENEWED), ...Array(1000).fill(DENIED)];
  const work = async ({ check, signal }) => {
    await suspend(LEASE * 0.5, called("Release"));
    suspend(LEASE * 0.3);
    assert.doesNotThrow(check);
    assert.ok(!signal.aborted);
    suspend(LEASE * 0.3);
    assert.throws(check, LostError);
  };
  await assert.rejects(client.lock("a", work), lost(/lease ran out/));
});

test("a late renewal stays open while others begin", async (t) => {
  const { client, script, sent, called } = await serve(t, { replicas: 5 });
  script.KeepAlive = [() => called("KeepAlive", 4).then(() => RENEWED), ...Array(1000).fill(never)];
  await client.lock("a", async ({ check }) => {
    suspend(LEASE * 0.2);
    for (const count of [1, 2, 3, 4]) await suspend(LEASE * 0.15, called("KeepAlive", count));
    await called("Release");
    suspend(LEASE * 0.3);
    check();
  });
  assert.equal(new Set(sent("KeepAlive", "replica").slice(0, 4)).size, 4);
});

test("a fast lock ends with its session", async (t) => {
  const { client, script, sent } = await serve(t);
  script.Acquire = [{ ...GRANT, lease_ms: LEASE * 9 }];
  await assert.rejects(
    client.lock("fast/a", () => suspend(LEASE)),
    lost(/lease ran out/),
  );
  assert.deepEqual(sent("Release"), []);
});

test("the end of a session is news for all holds, unless a slot says so", async (t) => {
  const { client, script, called, use } = await serve(t);
  script.Acquire = [GRANT, NO_SESSION];
  const work = async ({ check }) => {
    // The failed claim is released in the background.
    await Promise.all([use("fast/a"), called("KeepAlive"), called("Release", 2)]);
    assert.doesNotThrow(check);
    script.Release = [NO_SESSION];
    await assert.rejects(use("b"), LostError);
    assert.throws(check, LostError);
  };
  await assert.rejects(client.lock("a", work), lost(/no longer has the session/));
});

test("a fast lock has its own lease", async (t) => {
  const { client, script, sent } = await serve(t);
  script.Acquire = [GRANT, { ...GRANT, lease_ms: LEASE / 4 }];
  await client.lock("a", () =>
    assert.rejects(
      client.lock("fast/a", () => suspend(LEASE / 4)),
      lost(/lease ran out/),
    ),
  );
  await client.close();
  assert.deepEqual(sent("Release"), [1]);
  assert.deepEqual(sent("CloseSession"), []); // either would skip the lock delay
});

test("a fast lock is lost with its token", async (t) => {
  const { client, script, sent } = await serve(t);
  script.Acquire = [GRANT, { ...GRANT, token: String(TOKEN + 1n) }];
  await assert.rejects(
    client.lock("fast/a", ({ signal }) => suspend(LEASE / 2, once(signal, "abort"))),
    lost(/slot was lost/),
  );
  assert.deepEqual(sent("Release"), [1]);
});

test("a stale fast grant is renewed before its use", async (t) => {
  const { script, sent, use } = await serve(t);
  script.Acquire = [() => suspend(LEASE / 4, { ...GRANT, token: "1", lease_ms: LEASE / 4 })];
  assert.equal((await use("fast/a")).token, TOKEN);
  assert.deepEqual(sent("Acquire"), [1, 1]);
});

test("a session that the cluster lacks", async (t) => {
  const { client, script, sent, use } = await serve(t);
  script.KeepAlive = [NO_SESSION];
  await assert.rejects(
    client.lock("a", ({ signal }) => suspend(LEASE / 2, once(signal, "abort"))),
    lost(/no longer has the session/),
  );
  script.Acquire = [NO_SESSION];
  await use();
  assert.deepEqual(sent("Acquire", "session_id"), ["s1", "s2", "s3"]);
});

test("a forced release overtakes the grant", async (t) => {
  const { script, sent, called, use } = await serve(t);
  script.KeepAlive = [
    {
      lease_ms: LEASE,
      lost: [
        { name: "a", number: "1" },
        { name: "b", number: "77" },
      ],
    },
  ];
  script.Acquire = [
    () =>
      suspend(
        LEASE / 2,
        called("Release").then(() => ({ ...GRANT, token: "1" })),
      ),
  ];
  assert.equal((await use()).token, TOKEN);
  await called("Release", 3);
  assert.deepEqual(new Set(sent("Release")), new Set([1, 2, 77]));
});

test("a release reports a loss unless it was repeated", async (t) => {
  const { script, sent, use } = await serve(t);
  script.Release = [NOT_HELD, HANG_UP, NOT_HELD];
  await assert.rejects(use(), lost(/no longer had the hold/));
  await use();
  assert.deepEqual(sent("Release"), [1, 2, 2]);
});

test("a release goes on in the background", async (t) => {
  const { script, sent, called, use } = await serve(t);
  script.Release = Array(3).fill(() => suspend(5000, HANG_UP));
  await use();
  await called("Release", 4);
  assert.deepEqual(sent("Release"), [1, 1, 1, 1]);
});

test("a loss has the error of the work as its cause", async (t) => {
  const { client, sent } = await serve(t);
  const cause = new RangeError();
  await assert.rejects(
    client.lock("a", () => Promise.reject(cause)),
    cause,
  );
  assert.deepEqual(sent("Release"), [1]);
  await assert.rejects(
    client.lock("a", () => suspend(LEASE, Promise.reject(cause))),
    { name: "LostError", cause },
  );
});

test("close frees no lock in use", async (t) => {
  const { client, sent, use } = await serve(t);
  const work = async ({ signal }) => {
    await suspend(5000, client.close());
    assert.ok(signal.aborted);
    assert.deepEqual([...sent("Release"), ...sent("CloseSession")], []);
  };
  await assert.rejects(client.lock("a", work), lost(/closed/));
  assert.deepEqual(sent("Release"), [1]);
  await assert.rejects(use(), ClosedError);
  await assert.rejects(client.describe("a"), ClosedError);
});

test("close waits for work that stops", async (t) => {
  const { client, calls } = await serve(t);
  let closed;
  const work = async ({ signal }) => {
    closed = client.close().then(() => calls.map((call) => call.method));
    await setImmediate();
    signal.throwIfAborted();
  };
  await assert.rejects(client.lock("a", work), lost(/closed/));
  assert.deepEqual(await closed, ["OpenSession", "Acquire", "Release", "CloseSession"]);
});
