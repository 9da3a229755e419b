// Names with several addresses, and name servers that fail.

import assert from "node:assert/strict";
import dns from "node:dns";
import net from "node:net";
import { test } from "node:test";
import { HANG_UP, refusal, serve, TOKEN } from "./service.js";
import { Client } from "quorumlock";

const UNAVAILABLE = refusal(503, "unavailable", "NO_QUORUM");
const LOOPBACK = { address: "127.0.0.1", family: 4 };

async function lockByName(url) {
  const client = new Client(url.replace("127.0.0.1", "localhost"));
  try {
    assert.equal(await client.lock("a", { timeout: 10_000 }, (hold) => hold.token), TOKEN);
  } finally {
    await client.close();
  }
}

test("the connection to an unavailable server is left, and that to a busy one is kept", async (t) => {
  const { script, sent, use } = await serve(t);
  script.Acquire = [refusal(429, "resource_exhausted", "BUSY"), UNAVAILABLE];
  await use();
  const [first, second, third] = sent("Acquire", "socket");
  assert.deepEqual([second === first, third === first], [true, false]);
});

test("the address of an unavailable server comes last", async (t) => {
  const { url, script } = await serve(t);
  const other = { address: "127.0.0.2", family: 4 };
  t.mock.method(dns, "lookup", (host, options, done) => done(null, [LOOPBACK, other]));
  // Not every system has a second loopback address, so all connections go to the first.
  const [connect, chosen] = [net.createConnection, []];
  t.mock.method(net, "createConnection", (options) => {
    const lookup = (host, hints, done) => options.lookup(host, hints, (error, all) => chosen.push(all[0]) && done(error, [LOOPBACK]));
    return connect({ ...options, lookup });
  });
  script.Acquire = [UNAVAILABLE];
  await lockByName(url);
  assert.deepEqual(chosen, [LOOPBACK, other]);
});

for (const [fault, lookups, answer] of [
  ["fails", 3, (done) => done(new Error("getaddrinfo EAI_AGAIN"))],
  ["hangs", 2, () => {}],
]) {
  test(`the last addresses serve while the name server ${fault}`, async (t) => {
    const { url, script, calls } = await serve(t);
    const lookup = t.mock.method(dns, "lookup", (host, options, done) => (calls.length ? answer(done) : done(null, [LOOPBACK])));
    script.Acquire = [HANG_UP, HANG_UP];
    await lockByName(url);
    assert.equal(lookup.mock.callCount(), lookups);
  });
}
