// Tasks and the life of the process.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { getEventListeners } from "node:events";
import { test } from "node:test";
import { promisify } from "node:util";
import { ClosedError } from "quorumlock";
import { GRANT, NO_SESSION, serve } from "./service.js";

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
  script.Acquire = [() => new Promise(() => {})];
  const ended = assert.rejects(use(), ClosedError);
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
  const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "-e", program, url], { signal: t.signal });
  assert.equal(stdout, "LostError\ngranted\n");
});
