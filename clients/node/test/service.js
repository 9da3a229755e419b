// A scripted lock service and a clock to move, for orders of events that real replicas seldom produce.

import { EventEmitter, once } from "node:events";
import http from "node:http";
import os from "node:os";
import { json } from "node:stream/consumers";
import { Client } from "quorumlock";

/** It ends only when a test moves the clock. */
export const LEASE = 600_000;
export const TOKEN = 2n ** 63n + 1n;
export const GRANT = { granted: true, token: String(TOKEN), lease_ms: LEASE };
export const HANG_UP = Symbol();

export const refusal = (status, code, reason, debug) => [
  status,
  { code, message: "the cause", details: [{ type: "quorumlock.v1.Failure", debug: { reason: `REASON_${reason}`, ...debug } }] },
];
export const NO_SESSION = refusal(404, "not_found", "SESSION");
export const NOT_HELD = refusal(400, "failed_precondition", "NOT_HELD");

let suspended = 0;
const { uptime } = os;
os.uptime = () => uptime() + suspended / 1000;

/** Moves the uptime, by more than its resolution beyond the given time, and returns then. */
export function suspend(milliseconds, then) {
  suspended += milliseconds + 20;
  return then;
}

/** script[method] lists the next answers, or functions that return them. After those, every call succeeds. */
export async function serve(t, { replicas = 1, ...options } = {}) {
  const [script, calls, events] = [{}, [], new EventEmitter()];
  const sent = (method, field = "number") => calls.filter((call) => call.method === method).map((call) => call[field]);
  const server = http.createServer(async (request, response) => {
    const method = request.url.split("/").at(-1);
    calls.push({
      method,
      replica: request.url.split("/")[1],
      authorization: request.headers.authorization,
      ...(await json(request).catch(() => {})),
    });
    const session = { session_id: `s${sent("OpenSession").length}`, numbered: true, lease_ms: LEASE };
    let answer = script[method]?.shift() ?? { OpenSession: session, KeepAlive: { lease_ms: LEASE }, Acquire: GRANT }[method] ?? {};
    events.emit("call");
    if (typeof answer === "function") answer = await answer();
    if (answer === HANG_UP) return response.destroy();
    const [status, body] = Array.isArray(answer) ? answer : [200, answer];
    response.writeHead(status).end(typeof body === "string" ? body : JSON.stringify(body));
  });
  server.keepAliveTimeout = 0;
  await once(server.listen(0, "127.0.0.1"), "listening");
  const url = `http://127.0.0.1:${server.address().port}`;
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
