// Certificates and handshakes.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import net from "node:net";
import { test } from "node:test";
import tls from "node:tls";
import { advance } from "./clock.cjs";
import { Client } from "quorumlock";
import { serve, TOKEN } from "./service.js";

const COMMAND = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - -subj /CN=test -addext subjectAltName=IP:127.0.0.1";
/** A key and its certificate. */
const PEM = execFileSync("openssl", COMMAND.split(" "), { stdio: "pipe", encoding: "utf8" });
const MUTUAL = { ca: PEM, cert: PEM, key: PEM };

test("both sides show a certificate, once for each connection", async (t) => {
  const checkServerIdentity = t.mock.fn(tls.checkServerIdentity);
  const { script, calls, use } = await serve(t, { serverTLS: { ...MUTUAL, requestCert: true }, tls: { ...MUTUAL, checkServerIdentity } });
  script.Acquire = [[503, ""]];
  assert.equal((await use()).token, TOKEN);
  assert.equal(new Set(calls.map((call) => call.socket)).size, 2);
  assert.equal(calls.at(-1).socket.getPeerCertificate().subject.CN, "test");
  assert.equal(checkServerIdentity.mock.callCount(), 2);
});

test("a server with the wrong certificate gets no request", async (t) => {
  const { url, calls } = await serve(t, { serverTLS: MUTUAL });
  const lookup = t.mock.fn((host, options, done) => done(null, "127.0.0.1", 4));
  await assert.rejects(new Client(url).describe("a"), { name: "UnavailableError", message: /self-signed/ });
  const misnamed = new Client(url.replace("127.0.0.1", "localhost"), { tls: { ca: PEM, lookup } });
  await assert.rejects(misnamed.describe("a"), { name: "UnavailableError", message: /does not match/ });
  assert.deepEqual([calls, lookup.mock.callCount()], [[], 1]);
});

test("the host is the default server name for TLS", async (t) => {
  const names = [];
  const server = tls.createServer({ SNICallback: (name, done) => done(null, void names.push(name)) });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  for (const servername of [undefined, "", "other"]) {
    const client = new Client(`https://localhost:${server.address().port}`, { tls: { servername } });
    await assert.rejects(client.describe("a"), { name: "UnavailableError" }); // the server has no certificate
  }
  assert.deepEqual(names, ["localhost", "other"]);
});

test("a timeout covers the handshake", async (t) => {
  const server = net.createServer((socket) => advance(15_000, socket.resume()));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  const client = new Client(`https://127.0.0.1:${server.address().port}`);
  await assert.rejects(client.describe("a"), { name: "UnavailableError", message: /timed out/ });
});
