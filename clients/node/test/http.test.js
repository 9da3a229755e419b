// Requests, responses and connections.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import http from "node:http";
import net from "node:net";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { advance, suspend } from "./clock.cjs";
import { Client } from "quorumlock";
import { GRANT, HERE, LEASE, never, NO_SESSION, node, serve } from "./service.js";

const BODY = JSON.stringify({ lock: { holders: [{ client: "zoë", token: "1", mode: "MODE_SHARED" }], waiters: [] } });
const SIZE = Buffer.byteLength(BODY);
const OK = "HTTP/1.1 200 OK\r\n";
const SIZED = `content-LENGTH: ${SIZE}\r\n\r\n${BODY}`;
const CHUNKED = `Transfer-Encoding: chunked\r\n\r\nA;note\r\n${BODY.slice(0, 10)}\r\n${(SIZE - 10).toString(16)}\r\n${BODY.slice(10)}\r\n0\r\n`;

const holderOf = async (client) => (await client.describe("a")).holders[0].client;

// nock 15 builds this URL for each connection, and crashes the process if it is invalid.
test("the host of a connection is valid in a URL", async (t) => {
  const { url, use } = await serve(t);
  const connect = t.mock.method(net, "createConnection");
  await use();
  const { host, port } = connect.mock.calls[0].arguments[0];
  assert.equal(new URL(`http://${host}:${port}`).origin, url);
});

test("a request names its protocol", async (t) => {
  const { url, calls, use } = await serve(t);
  await use("zoë");
  assert.equal(calls[1].name, "zoë");
  for (const { headers } of calls) {
    assert.equal(headers["connect-protocol-version"], "1");
    assert.equal(headers["content-type"], "application/json");
    assert.equal(headers.host, new URL(url).host);
    assert.match(headers["connect-timeout-ms"], /^[1-9]\d*$/);
  }
});

for (const [name, response, reused, end] of [
  ["a length", OK + SIZED, true],
  ["chunks", `${OK}${CHUNKED}\r\n`, true],
  ["trailers", `${OK}${CHUNKED}Trailer: 1\r\n\r\n`, true],
  ["an interim response", `HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n${OK}${SIZED}`, true],
  ["Connection: close", `${OK}Connection: Close\r\n${SIZED}`, false],
  ["HTTP/1.0", `HTTP/1.0 200\r\n${SIZED}`, false],
  ["no length", `${OK}\r\n${BODY}`, false, true],
]) {
  test(`a response with ${name}, whole or byte by byte`, async (t) => {
    const { client, script, sent } = await serve(t);
    script.Describe = [[response], [...Buffer.from(response)].map((byte) => Buffer.of(byte))].map((parts) => async ({ socket }) => {
      for (const part of parts) await setImmediate(socket.write(part));
      if (end) socket.end();
    });
    assert.deepEqual([await holderOf(client), await holderOf(client)], ["zoë", "zoë"]);
    assert.equal(new Set(sent("Describe", "socket")).size, reused ? 1 : 2);
  });
}

test("a response larger than one read", async (t) => {
  const { client, script } = await serve(t);
  const holder = "ë".repeat(1 << 20);
  script.Describe = [BODY.replace("zoë", holder)];
  assert.equal(await holderOf(client), holder);
});

test("a broken response is retried on a new connection", async (t) => {
  const { client, script, sent } = await serve(t, { replicas: 10 });
  const [wrong, cutOff] = [(text) => text.replace("zo", "no"), (OK + SIZED).replace(SIZE, SIZE + 1)];
  const broken = [
    `SSH-2.0\r\n${SIZED}`,
    `${OK}Content-Length: -1\r\n\r\n${BODY}`,
    `${OK}Content-Length: 2\r\n${SIZED}`,
    `${OK}Transfer-Encoding: gzip\r\n${SIZED}`,
    `${OK}${CHUNKED.replace("A;", "G;")}\r\n`,
    `${OK}${CHUNKED.replace("\r\n0\r\n", "excess\r\n0\r\n")}\r\n`,
    `${OK}Long: ${"a".repeat(1 << 17)}\r\n${SIZED}`,
    "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: other\r\n\r\n",
    cutOff,
  ];
  const answers = broken.map((text) => (call) => void call.socket.end(wrong(text)));
  script.Describe = [...answers, BODY];
  assert.equal(await holderOf(client), "zoë");
  assert.equal(new Set(sent("Describe", "socket")).size, broken.length + 1);
});

test("bytes after a response do not answer the next request", async (t) => {
  const { client, script, sent } = await serve(t);
  const stray = (OK + SIZED).replace("zo", "no");
  script.Describe = [({ socket }) => void socket.write(OK + SIZED + stray), BODY, BODY];
  assert.deepEqual([await holderOf(client), await holderOf(client)], ["zoë", "zoë"]);
  const idle = sent("Describe", "socket")[1];
  idle.write(stray);
  await once(idle, "close");
  assert.equal(await holderOf(client), "zoë");
  assert.equal(new Set(sent("Describe", "socket")).size, 3);
});

test("a response counts although garbage follows it", async (t) => {
  const { client, script, sent } = await serve(t);
  script.Describe = [({ socket }) => void socket.write(`${OK}${SIZED}garbage`), BODY];
  assert.deepEqual([await holderOf(client), await holderOf(client)], ["zoë", "zoë"]);
  assert.equal(new Set(sent("Describe", "socket")).size, 2);
});

test("a response has a largest size", async (t) => {
  const { script, use } = await serve(t);
  const tooLong = ({ socket }) => {
    suspend(104_000); // so that this attempt is the last
    socket.end(`${OK}\r\n${JSON.stringify(GRANT).padEnd((64 << 20) + 1)}`);
  };
  script.Acquire = [tooLong];
  await assert.rejects(use("a", { timeout: 100_000 }), { name: "UnavailableError", message: /exceeds 67108864 bytes/ });
});

test("a call whose response is cut off may have worked", async (t) => {
  const { client, script } = await serve(t);
  for (const part of ["", OK, OK + SIZED.slice(0, -1)]) {
    script.KeepAlive = [NO_SESSION];
    script.ClaimTick = [({ socket }) => void socket.end(part), { claimed: false }];
    await assert.rejects(client.claimTime("job", new Date(0)), { name: "UnavailableError", message: /answer was lost/ });
  }
});

test("a call that found no connection has not worked", async (t) => {
  const { client, script } = await serve(t);
  const answerAndRefuse = ({ socket }) => {
    t.mock.method(net, "createConnection", () => new net.Socket().destroy(new Error("refused")), { times: 1 });
    socket.end(`HTTP/1.1 404 Not Found\r\n\r\n${JSON.stringify(NO_SESSION[1])}`);
  };
  script.KeepAlive = [answerAndRefuse];
  script.ClaimTick = [{ claimed: false }];
  assert.equal(await client.claimTime("job", new Date(0)), false);
});

test("an idle connection that the server has closed costs no attempt", async (t) => {
  const { client, script, sent } = await serve(t, { replicas: 3 });
  script.Describe = [BODY, BODY];
  await holderOf(client);
  await once(sent("Describe", "socket")[0].end(), "close");
  await holderOf(client);
  assert.equal(new Set(sent("Describe", "replica")).size, 1);
});

test("close leaves no connection open", async (t) => {
  const { client, script, calls, called } = await serve(t);
  const closed = Promise.withResolvers();
  script.Describe = [() => closed.promise.then(() => BODY), BODY];
  const underWay = holderOf(client);
  await called("Describe");
  await holderOf(client);
  closed.resolve(await client.close());
  assert.equal(await underWay, "zoë");
  await Promise.all(calls.map(({ socket }) => socket.closed || once(socket, "close")));
});

test("a call that is cancelled at once leaves no connection", async (t) => {
  const { url } = await serve(t);
  const connect = t.mock.method(net, "createConnection");
  const [client, controller] = [new Client(url), new AbortController()];
  const aborted = assert.rejects(
    client.lock("a", { signal: controller.signal }, () => {}),
    { name: "AbortError" },
  );
  controller.abort();
  await setImmediate(await aborted);
  assert.equal(connect.mock.calls[0].result.destroyed, true);
});

test("a renewal is not queued behind waits, whatever the default limit on connections", async (t) => {
  const WAITS = 40;
  http.Agent.defaultMaxSockets = 1;
  t.after(() => (http.Agent.defaultMaxSockets = Infinity));
  t.mock.property(http.globalAgent, "maxSockets", 1);
  const { client, script, called, use } = await serve(t);
  const renewed = called("KeepAlive").then(() => GRANT);
  script.Acquire = [GRANT, ...Array(WAITS).fill(() => renewed)];
  await client.lock("a", async () => {
    const waits = Array.from({ length: WAITS }, () => use("b"));
    await called("Acquire", WAITS + 1);
    await suspend(LEASE / 2, Promise.all(waits));
  });
});

test("the proxy of the environment is not used", async (t) => {
  const [service, proxy] = [await serve(t), await serve(t)];
  const env = { ...process.env, NODE_USE_ENV_PROXY: "1", http_proxy: proxy.url, no_proxy: "", NO_PROXY: "" };
  await node(t, ["-e", 'new (require("quorumlock").Client)(process.argv[1]).lock("a", () => {})', service.url], { env });
  assert.deepEqual([service.sent("Acquire"), proxy.calls], [[1], []]);
});

test("a timeout covers the whole response", async (t) => {
  const { script, use } = await serve(t);
  const trickle = async ({ socket }) => {
    socket.write(`${OK}Content-Length: 10000000\r\n\r\n`);
    advance(5000);
    while (socket.writable) await setImmediate(socket.write(" "));
  };
  script.Acquire = [trickle];
  await assert.rejects(use("a", { timeout: 1000 }), { name: "UnavailableError", message: /timed out/ });
});

for (const replicas of [1, 3]) {
  test(`a late renewal is repeated on a new connection, with ${replicas} addresses`, async (t) => {
    const { client, script, calls, sent, called } = await serve(t, { replicas });
    await client.lock("a", async () => {
      // Each round leaves idle connections at one replica, whose error sends the client to the next.
      for (let round = 1; round <= replicas; round++) {
        script.Describe = [...Array(5).fill(() => called("Describe", round * 7 - 2).then(() => BODY)), [503, ""], BODY];
        await Promise.all(Array.from({ length: 5 }, () => holderOf(client)));
        await holderOf(client);
      }
      const dead = new Set(calls.map((call) => call.socket));
      script.KeepAlive = [never];
      await suspend(LEASE * 0.35, called("KeepAlive"));
      await suspend(LEASE * 0.15, called("KeepAlive", 2));
      assert.deepEqual(
        sent("KeepAlive", "socket").map((socket) => dead.has(socket)),
        [true, false],
      );
    });
  });
}

test("waits leave descriptors for renewals, and take turns", { skip: process.platform === "win32" }, async (t) => {
  const WAITS = 100;
  const { url, script, called } = await serve(t);
  const renewed = called("KeepAlive").then(() => GRANT);
  script.Acquire = [GRANT, ...Array(10_000).fill(() => renewed)];
  const program = `
    const { suspend } = require("./clock.cjs");
    const client = new (require("quorumlock").Client)(process.argv[1]);
    client.lock("a", async () => {
      const waits = Promise.all(Array.from({ length: ${WAITS} }, () => client.lock("b", () => {})));
      process.stdin.once("data", () => suspend(${LEASE / 2}, process.stdin.destroy()));
      return (await waits).length;
    }).then(console.log);`;
  const limited = ["-c", 'ulimit -n 64 && exec "$@"', "sh", process.execPath, "-e", program, url];
  const child = spawn("sh", limited, { cwd: HERE, stdio: ["pipe", "pipe", "inherit"] });
  t.after(() => child.kill());
  const printed = once(createInterface(child.stdout), "line");
  await called("Acquire", 10);
  child.stdin.write("renew\n");
  assert.deepEqual(await printed, [String(WAITS)]);
});
