// A scripted lock service, for orders of events that real replicas seldom produce.

import { execFile } from "node:child_process";
import { EventEmitter, once } from "node:events";
import http from "node:http";
import https from "node:https";
import { json } from "node:stream/consumers";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import "./clock.cjs";
import { Client } from "quorumlock";

/** It ends only when a test moves the clock. */
export const LEASE = 600_000;
export const TOKEN = 2n ** 63n + 1n;
export const GRANT = { granted: true, token: String(TOKEN), lease_ms: LEASE };
export const HANG_UP = Symbol();
export const HERE = fileURLToPath(new URL(".", import.meta.url));
export const NOT_GRANTED = { granted: false };
export const never = () => new Promise(() => {});

const REASONS = { INVALID: 1, SESSION: 2, NOT_HELD: 3, MODE: 4, QUOTA: 6, BUSY: 7, NO_QUORUM: 8, DENIED: 10, CLAIM_ENDED: 13 };

/** An error whose detail has these protobuf bytes, in base64 without padding. */
export function failure(status, code, bytes, debug) {
  const value = Buffer.from(bytes).toString("base64").replaceAll("=", "");
  return [status, { code, message: "the cause", details: [{ type: "quorumlock.v1.Failure", value, debug }] }];
}
export const refusal = (status, code, reason) => failure(status, code, [8, REASONS[reason]]);
export const NO_SESSION = refusal(404, "not_found", "SESSION");
export const NOT_HELD = refusal(400, "failed_precondition", "NOT_HELD");

/**
 * script[method] lists the next answers, or functions that return them. After those, every call succeeds.
 * serverTLS has the server's TLS options, and the other options are the client's.
 */
export async function serve(t, { replicas = 1, serverTLS, ...options } = {}) {
  const [script, calls, events] = [{}, [], new EventEmitter()];
  const sent = (method, field = "number") => calls.filter((call) => call.method === method).map((call) => call[field]);
  const server = (serverTLS ? https : http).createServer({ ...serverTLS }, async (request, response) => {
    const method = request.url.split("/").at(-1);
    const call = {
      method,
      replica: request.url.split("/")[1],
      headers: request.headers,
      socket: request.socket,
      ...(await json(request).catch(() => {})),
    };
    calls.push(call);
    const session = { session_id: `s${sent("OpenSession").length}`, numbered: true, lease_ms: LEASE };
    let answer = script[method]?.shift() ?? { OpenSession: session, KeepAlive: { lease_ms: LEASE }, Acquire: GRANT }[method] ?? {};
    events.emit("call");
    if (typeof answer === "function") answer = await answer(call);
    if (answer === HANG_UP) return response.destroy();
    if (answer === undefined) return; // the script has written to the socket
    const [status, body] = Array.isArray(answer) ? answer : [200, answer];
    response.writeHead(status).end(typeof body === "string" ? body : JSON.stringify(body));
  });
  server.keepAliveTimeout = 0;
  await once(server.listen(0, "127.0.0.1"), "listening");
  const url = `${serverTLS ? "https" : "http"}://127.0.0.1:${server.address().port}`;
  const client = new Client(
    Array.from({ length: replicas }, (_, i) => `${url}/${i}`),
    options,
  );
  t.after(async () => {
    await client.close();
    server.close().closeAllConnections();
  });
  const called = async (method, count = 1) => {
    while (sent(method).length < count) await once(events, "call");
  };
  const use = (name = "a", options = {}) => client.lock(name, options, (hold) => hold);
  return { client, url, script, calls, sent, called, use };
}

/** Runs Node with the arguments, and returns its output. */
export async function node(t, args, options) {
  return (await promisify(execFile)(process.execPath, args, { cwd: HERE, signal: t.signal, ...options })).stdout;
}
