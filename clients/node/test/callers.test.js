// Tasks and the life of the process.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { getEventListeners, once } from "node:events";
import { createRequire } from "node:module";
import { test } from "node:test";
import "./clock.cjs";
import * as imported from "quorumlock";
import { GRANT, HERE, never, NO_SESSION, node, serve } from "./service.js";

test("tasks share a session, and no number", async (t) => {
  const { sent, use } = await serve(t);
  await Promise.all(Array.from({ length: 40 }, () => use("a", { shared: true })));
  assert.equal(sent("OpenSession").length, 1);
  assert.equal(new Set(sent("Acquire")).size, 40);
});

test("an aborted wait releases its claim", async (t) => {
  const { script, sent, called, use } = await serve(t);
  script.Acquire = [() => called("Release").then(() => GRANT)];
  const [controller, reason] = [new AbortController(), new RangeError()];
  const aborted = assert.rejects(use("a", { signal: controller.signal }), reason);
  await called("Acquire");
  controller.abort(reason);
  await Promise.all([aborted, called("Release")]);
  assert.deepEqual(new Set([...sent("Acquire"), ...sent("Release")]), new Set([1]));
  assert.deepEqual(getEventListeners(controller.signal, "abort"), []);
  await assert.rejects(use("a", { signal: controller.signal }), reason);
});

test("close ends a wait", async (t) => {
  const { client, script, called, use } = await serve(t);
  script.Acquire = [never];
  const ended = assert.rejects(use(), imported.ClosedError);
  await called("Acquire");
  await Promise.all([client.close(), ended]);
});

test("a hold keeps the process alive, and an open client does not", async (t) => {
  const { url, script } = await serve(t);
  script.OpenSession = [{ session_id: "short", numbered: true, lease_ms: 9000 }];
  script.KeepAlive = [NO_SESSION];
  const program = `
    import { once } from "node:events";
    import { Client } from ${JSON.stringify(import.meta.resolve("quorumlock"))};
    const client = new Client(process.argv[1]);
    await client.lock("a", ({ signal }) => once(signal, "abort")).catch((error) => console.log(error.name));
    await client.lock("a", () => console.log("granted"));`;
  assert.equal(await node(t, ["--input-type=module", "-e", program, url]), "LostError\ngranted\n");
});

test("an unanswered renewal does not keep the process alive", async (t) => {
  const { url, script, sent, called } = await serve(t);
  script.KeepAlive = Array(100).fill(never);
  script.Describe = [() => called("KeepAlive").then(() => ({ lock: { holders: [], waiters: [] } }))];
  const program = `
    const { suspend } = require("./clock.cjs");
    const client = new (require("quorumlock").Client)(process.argv[1]);
    client.lock("a", async () => {
      const renewing = client.describe("a");
      await client.lock("b", () => {}); // leaves an idle connection
      await suspend(${GRANT.lease_ms / 2}, renewing);
    });`;
  await node(t, ["-e", program, url], { timeout: 30_000 });
  assert.ok(sent("Acquire", "socket").includes(sent("KeepAlive", "socket")[0]), "the renewal has taken a connection from the pool");
});

test("a connection to the second address of a name does not keep the process alive", async (t) => {
  const { url } = await serve(t);
  const program = `
    require("node:dns").lookup = (host, options, done) => done(null, [{ address: "::1", family: 6 }, { address: "127.0.0.1", family: 4 }]);
    new (require("quorumlock").Client)(process.argv[1]).lock("a", () => console.log("granted"));`;
  assert.equal(await node(t, ["-e", program, url.replace("127.0.0.1", "localhost")], { timeout: 30_000 }), "granted\n");
});

test("waits share one listener on a signal", async (t) => {
  const { script, called, use } = await serve(t);
  const [controller, reason] = [new AbortController(), new imported.LostError("of another lock")];
  const { signal } = controller;
  script.Acquire = Array(20).fill(never);
  const aborted = Array.from({ length: 20 }, () => assert.rejects(use("a", { signal }), reason));
  await called("Acquire", 20);
  await use("b", { signal }); // its end must not unsubscribe the others
  assert.equal(getEventListeners(signal, "abort").length, 1);
  controller.abort(reason);
  await Promise.all(aborted);
  assert.deepEqual(getEventListeners(signal, "abort"), []);
});

test("a hold is a plain object", async (t) => {
  const { client } = await serve(t);
  await client.lock("a", (hold) => {
    assert.deepEqual(Object.keys(hold), ["name", "token", "slots", "signal", "check"]);
    assert.equal({ ...hold }.signal, hold.signal);
  });
});

test("a hold that nothing refers to is still renewed", async (t) => {
  const { url, sent, called } = await serve(t);
  const program = `
    const { suspend } = require("./clock.cjs");
    const { Client } = require("quorumlock");
    new Client(process.argv[1]).lock("fast/a", () => {
      setImmediate(() => suspend(${GRANT.lease_ms / 2}, gc()));
      return new Promise(() => {});
    });
    process.stdin.on("end", () => process.exit()).resume().unref();`;
  const child = spawn(process.execPath, ["--expose-gc", "-e", program, url], { cwd: HERE, stdio: ["pipe", "inherit", "inherit"] });
  const exited = once(child, "exit");
  const renewed = Promise.all([called("KeepAlive"), called("Acquire", 2)]);
  assert.equal(await Promise.race([renewed.then(() => "renewed"), exited]), "renewed");
  child.stdin.end();
  await exited;
  assert.deepEqual(sent("Release"), []);
});

test("import and require have the same classes", () => {
  assert.deepEqual({ ...imported }, createRequire(import.meta.url)("quorumlock"));
});
