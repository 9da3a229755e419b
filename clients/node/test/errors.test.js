// Bad arguments, refusals and outages.

import assert from "node:assert/strict";
import { test } from "node:test";
import { suspend } from "./clock.cjs";
import { Client } from "quorumlock";
import { failure, GRANT, HANG_UP, NO_SESSION, NOT_GRANTED, refusal, serve } from "./service.js";

/** One of each wire type. */
const UNKNOWN_FIELDS = [0x18, 0x80, 1, 0x21, ...Array(8).fill(8), 0x2a, 2, 8, 1, 0x35, 8, 8, 8, 8];

test("bad arguments send nothing", async (t) => {
  const { client, url, calls, use } = await serve(t);
  for (const [message, call] of [
    [/replicas \[\]/, () => new Client([])],
    [/'127.0.0.1:7100': must be one URL/, () => new Client(["127.0.0.1:7100"])],
    [/must be one URL/, () => new Client(`${url},${url}`)],
    [/must be one URL/, () => new Client("http://127.0.0.1:port")],
    [/^(?!.*secret).*no user or password/, () => new Client("http://me:secret@127.0.0.1")],
    [/^(?!.*secret).*visible ASCII/, () => new Client(url, { bearerToken: "secret\r\nHost: a" })],
    [/must begin with https/, () => new Client(url, { tls: {} })],
    [/tls.cert: .* not its path/, () => new Client("https://127.0.0.1:1", { tls: { cert: "client.pem" } })],
    [/ttl Infinity/, () => new Client(url, { ttl: Infinity })],
    [/name 4711: must be a string/, () => use(4711)],
    [/option 'timout': must be one of timeout/, () => use("a", { timout: 5 })],
    [/timeout -1/, () => use("a", { timeout: -1 })],
    [/timeout NaN/, () => use("a", { timeout: NaN })],
    [/timeout '5': must be a number of milliseconds/, () => use("a", { timeout: "5" })],
    [/must be an AbortSignal/, () => use("a", { signal: new AbortController() })],
    [/shared 'no'/, () => use("a", { shared: "no" })],
    [/limit 0/, () => use("a", { limit: 0 })],
    [/either shared or counted/, () => use("a", { shared: true, limit: 2 })],
    [/permits 2: needs a limit/, () => use("a", { permits: 2 })],
    [/at most 512 bytes/, () => use("é".repeat(257))],
    [/lone surrogates/, () => use("\ud800")],
    [/work .*: must be the function/, () => client.lock("a", { timeout: 5 })],
    [/precede the function/, () => client.lock("a", () => {}, { timeout: 5 })],
    [/work \[GeneratorFunction.*after the release/, () => client.lock("a", function* () {})],
    [/work \[AsyncGeneratorFunction.*after the release/, () => client.lock("a", {}, async function* () {})],
    [/must be a valid Date/, () => client.claimTime("job", Date.now())],
  ]) {
    await assert.rejects(async () => call(), { name: "InvalidError", message });
  }
  assert.deepEqual(calls, []);
});

test("refusals", async (t) => {
  const { script, url, use } = await serve(t);
  for (const [answer, error] of [
    [
      { ...NOT_GRANTED, holder: "other", waiters: 2 },
      { name: "HeldError", message: /held by "other"/, holder: "other", waiters: 2 },
    ],
    [refusal(400, "invalid_argument", "INVALID"), { name: "InvalidError", message: "the cause", reason: "INVALID" }],
    [refusal(403, "permission_denied", "DENIED"), { name: "DeniedError", message: "the cause", reason: "DENIED" }],
    [refusal(400, "failed_precondition", "MODE"), { name: "RefusedError", message: "the cause", reason: "MODE" }],
    [failure(429, "resource_exhausted", [8, 6, 16, 0xdc, 0x0b]), { name: "RefusedError", reason: "QUOTA", retryAfter: 1500 }],
    [failure(400, "failed_precondition", [8, 4], { reason: "REASON_JOBS" }), { name: "RefusedError", reason: "MODE" }],
    [failure(400, "failed_precondition", [8, 99]), { name: "RefusedError", reason: "" }],
    [failure(400, "failed_precondition", [...UNKNOWN_FIELDS, 8, 4]), { name: "RefusedError", reason: "MODE" }],
    [failure(400, "failed_precondition", [8, 0x84]), { name: "UnavailableError", message: /HTTP 400/ }],
    [[404, { code: "not_found", message: "no such route" }], { name: "UnavailableError", message: /HTTP 404: no such route/ }],
    [[401, { details: "expired" }], { name: "DeniedError", message: /HTTP 401/ }],
    [[404, "404 page not found"], { name: "UnavailableError", message: new RegExp(`${url}/0: HTTP 404`) }],
    [[200, "<html>"], { name: "UnavailableError", message: /HTTP 200: <html>/ }],
  ]) {
    script.Acquire = [answer];
    await assert.rejects(use("a", { timeout: 0 }), error);
  }
});

test("the hint for a wrong URL ends with the first answer", async (t) => {
  const { client, script, use } = await serve(t);
  script.OpenSession = [[404, "404 page not found"]];
  await assert.rejects(use(), { name: "UnavailableError", message: /serves remote.NewHandler/ });
  await use();
  script.Describe = [() => (suspend(60_000), [503, "no quorum"])];
  await assert.rejects(client.describe("a"), { name: "UnavailableError", message: /HTTP 503: no quorum$/ });
});

test("transient failures keep the number", async (t) => {
  const { script, sent, use } = await serve(t);
  const [busy, ended] = [refusal(429, "resource_exhausted", "BUSY"), refusal(400, "failed_precondition", "CLAIM_ENDED")];
  script.Acquire = [HANG_UP, [502, "bad gateway"], busy, { ...NOT_GRANTED, waiting: true }, ended];
  await use();
  assert.deepEqual(sent("Acquire"), [1, 1, 1, 1, 1, 2]);
});

test("a claim of unknown outcome is released", async (t) => {
  const { script, sent, called, use } = await serve(t);
  script.Acquire = [() => suspend(104_000, refusal(503, "unavailable", "NO_QUORUM"))];
  await assert.rejects(use("a", { timeout: 100_000 }), { name: "UnavailableError", message: /HTTP 503: the cause/ });
  await called("Release");
  assert.deepEqual(sent("Release"), [1]);
});

test("a short timeout leaves time to fail over", async (t) => {
  const { script, sent, use } = await serve(t, { replicas: 5 });
  script.Acquire = [() => suspend(2000, HANG_UP)];
  await use("a", { timeout: 500 });
  assert.ok(new Set(sent("Acquire", "replica")).size > 1);
});

test("the first session has a deadline", async (t) => {
  const { script, url, use } = await serve(t);
  script.OpenSession = [() => suspend(15_000, HANG_UP)];
  await assert.rejects(use(), { name: "UnavailableError", message: new RegExp(url) });
});

test("a session without numbers is not used", async (t) => {
  const { script, use } = await serve(t);
  script.OpenSession = [{ session_id: "s1", lease_ms: 7000 }];
  await assert.rejects(use(), { name: "UnavailableError", message: /no answer of the lock service/ });
});

test("the bearer token rotates", async (t) => {
  const tokens = ["first\n"];
  const { client, calls } = await serve(t, { bearerToken: () => tokens.at(-1) });
  await client.lock("a", () => tokens.push("second"));
  assert.deepEqual(
    calls.map((call) => call.headers.authorization),
    ["Bearer first", "Bearer first", "Bearer second"],
  );
  tokens.push(undefined);
  await assert.rejects(client.describe("a"), { name: "DeniedError", message: /bearerToken function failed/ });
});

test("a run whose answer was lost", async (t) => {
  const { client, script, sent } = await serve(t);
  const planned = new Date("2026-12-21T01:00:00+01:00");
  script.KeepAlive = Array(3).fill(NO_SESSION);
  script.ClaimTick = [{ claimed: false }, HANG_UP, { claimed: true }, HANG_UP, { claimed: false }];
  assert.equal(await client.claimTime("job", planned), false);
  assert.equal(await client.claimTime("job", planned), true);
  await assert.rejects(client.claimTime("job", planned), { name: "UnavailableError", message: /answer was lost/ });
  assert.deepEqual(new Set(sent("ClaimTick", "planned")), new Set(["2026-12-21T00:00:00.000Z"]));
});

test("work that returns a generator is refused, and its lock released", async (t) => {
  const { client, sent } = await serve(t);
  for (const rows of [function* () {}, async function* () {}]) {
    await assert.rejects(
      client.lock("a", async () => rows()),
      { name: "InvalidError", message: /result of work .*after the release/ },
    );
  }
  assert.deepEqual(sent("Release"), [1, 2]);
});

test("the JSON of another service is no answer", async (t) => {
  for (const foreign of [{}, { status: "ok" }, { granted: true, lock: {}, claimed: "no", lease_ms: "soon" }]) {
    const { client, script, sent, use } = await serve(t, { replicas: 3 });
    const lock = { limit: 3, holders: [], waiters: [] };
    Object.assign(script, { OpenSession: [foreign], Acquire: [foreign], Describe: [foreign, { lock }], KeepAlive: [foreign, NO_SESSION] });
    script.ClaimTick = [foreign, { claimed: true }];
    assert.equal(await client.claimTime("job", new Date(0)), true);
    assert.equal((await client.describe("a")).limit, 3);
    await use("a", { timeout: 0 });
    for (const method of ["OpenSession", "Acquire", "Describe", "ClaimTick"])
      assert.equal(new Set(sent(method, "replica")).size, 2, method);
  }
});

test("the JSON of another service is no release", async (t) => {
  for (const foreign of [{}, { status: "ok" }, [400, { code: "invalid_argument" }]]) {
    const { script, sent, use } = await serve(t, { replicas: 3 });
    script.Release = [HANG_UP, foreign];
    script.KeepAlive = Array.isArray(foreign) ? [] : [foreign];
    await use();
    assert.equal(new Set(sent("Release", "replica")).size, 3);
  }
});

test("a service that takes over the address of a replica releases nothing", async (t) => {
  const { script, sent, use } = await serve(t, { replicas: 3 });
  Object.assign(script, { Release: [{ status: "ok" }], KeepAlive: [{ status: "ok" }] });
  await use();
  assert.equal(new Set(sent("Release", "replica")).size, 2);
});

test("a new field in the answer to a release costs one probe", async (t) => {
  const { client, script, sent, use } = await serve(t, { replicas: 3 });
  Object.assign(script, { Release: [{ added: 1 }, { added: 2 }], CloseSession: [{ added: 3 }], KeepAlive: [NO_SESSION] });
  await use();
  await use();
  await client.close();
  assert.deepEqual(sent("Release"), [1, 2]);
  assert.deepEqual([sent("KeepAlive").length, sent("CloseSession").length], [1, 1]);
});

test("the JSON of another service is no renewal", async (t) => {
  const { client, script, called } = await serve(t, { replicas: 3 });
  script.Acquire = [GRANT, { status: "ok" }];
  script.KeepAlive = [{ status: "ok" }];
  await client.lock("fast/a", async ({ check }) => {
    suspend(GRANT.lease_ms / 2);
    await Promise.all([called("Acquire", 3), called("KeepAlive", 2)]);
    check();
  });
});
