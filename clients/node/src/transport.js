// Calls of the lock service, as JSON over HTTP/1.1, with failover.

import http from "node:http";
import https from "node:https";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { bearer } from "./arguments.js";
import { now } from "./clock.js";
import { DeniedError, InvalidError, RefusedError, UnavailableError } from "./errors.js";

/** Outlasts an election and the loss of a fast-tier owner, with the default options. */
export const CALL_TIMEOUT = 15_000;
const DEFAULT_LEASE = 7000;
/** For three attempts. */
export const FAILOVER_TIME = DEFAULT_LEASE / 2;
const REFUSALS = ["failed_precondition", "not_found", "resource_exhausted"];

/** @typedef {Record<string, any>} Json */
/**
 * @typedef {object} Answer
 * @property {Json} body
 * @property {string} reason of a refusal that the caller expected
 * @property {number} sent before the attempt that was answered
 * @property {boolean} repeated an earlier attempt may have taken effect
 */
/**
 * @typedef {object} CallOptions
 * @property {number} deadline
 * @property {number} patience the timeout of an attempt
 * @property {AbortSignal} [signal]
 * @property {string[]} [expect] reasons that are answers
 * @property {number} [longestWait] for which a replica keeps a waiting call
 * @property {Hedge} [hedge]
 */
/**
 * Makes a call one of several that overlap. Its attempts have no timeout but the deadline, and once connected they do not keep the process alive.
 * @typedef {object} Hedge
 * @property {number} until no attempt begins later
 * @property {number[]} pending how many of their attempts are under way, by replica
 */

/** An attempt that another replica may serve. A permanent one points to a mistake in the configuration. */
class Failure extends Error {
  /** @param {string} message @param {typeof UnavailableError} [permanent] */
  constructor(message, permanent, delivered = !permanent) {
    super(message);
    this.permanent = permanent;
    this.delivered = delivered;
  }
}

/** An address and its connections. */
class Replica {
  /** Of the latest attempt. */
  failure = "";
  #agent;

  /** @param {string} url @param {https.AgentOptions | undefined} tls */
  constructor(url, tls) {
    this.url = url;
    this.#agent = new (url.startsWith("https:") ? https : http).Agent({ ...tls, keepAlive: true, maxFreeSockets: 32 });
  }

  /**
   * @param {string} method @param {Json} fields @param {Record<string, string>} headers @param {number} timeout @param {CallOptions} options
   * @returns {Promise<[number, string]>}
   */
  async post(method, fields, headers, timeout, { signal, hedge }) {
    const url = `${this.url}/quorumlock.v1.LockService/${method}`;
    const request = (this.url.startsWith("https:") ? https : http).request(url, { method: "POST", headers, agent: this.#agent });
    if (hedge) request.on("socket", (socket) => socket.unref());
    const abort = () => request.destroy(new Error("timed out"));
    const timer = setTimeout(abort, timeout).unref();
    signal?.addEventListener("abort", abort);
    try {
      /** @type {http.IncomingMessage} */
      const response = await new Promise((resolve, reject) =>
        request.on("response", resolve).on("error", reject).end(JSON.stringify(fields)),
      );
      return [response.statusCode ?? 0, await text(response)];
    } catch (error) {
      signal?.throwIfAborted();
      this.disconnect(); // the idle ones are likely to be dead too
      const { code = "", message } = /** @type {NodeJS.ErrnoException} */ (error);
      const handshake = /CERT|^ERR_SSL|^ERR_TLS|^EPROTO$|^UNABLE_TO/.test(code);
      throw new Failure(message.trim() || code, handshake ? UnavailableError : undefined, !handshake && code !== "ECONNREFUSED");
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
    }
  }

  disconnect() {
    for (const socket of Object.values(this.#agent.freeSockets).flat()) socket?.destroy();
  }
}

/** Stays with one replica until an attempt fails there. */
export class Transport {
  #replicas;
  #bearerToken;
  #current;

  /** @param {string[]} urls @param {(() => string) | undefined} bearerToken @param {https.AgentOptions | undefined} tls */
  constructor(urls, bearerToken, tls) {
    this.#replicas = urls.map((url) => new Replica(url, tls));
    this.#bearerToken = bearerToken;
    this.#current = Math.floor(Math.random() * urls.length);
  }

  /** Returns the timeout of an attempt. Three fit into half of the lease, unless a balancer does the failover. */
  patience(lease = DEFAULT_LEASE) {
    return Math.max(Math.min(lease, DEFAULT_LEASE) / 2 / Math.min(this.#replicas.length, 3), 100);
  }

  /**
   * Repeats a call until a replica answers or refuses it. request runs before each attempt, and may throw to give up.
   * @param {string} method @param {() => Json} request @param {CallOptions} options
   * @returns {Promise<Answer>}
   */
  async call(method, request, options) {
    const { deadline, patience, signal, expect = [], longestWait = 0, hedge } = options;
    const [size, pending] = [this.#replicas.length, hedge?.pending ?? []];
    /** @type {Map<number, Failure>} in this pass over the replicas */
    const failures = new Map();
    for (let repeated = false, timeouts = 0; ;) {
      signal?.throwIfAborted();
      const [fields, sent] = [request(), now()];
      if (sent >= Math.min(deadline, hedge?.until ?? Infinity)) throw this.unavailable();
      const untried = this.#replicas.map((_, i) => (this.#current + i) % size).filter((i) => !failures.has(i));
      const [index] = untried.sort((a, b) => (pending[a] ?? 0) - (pending[b] ?? 0));
      const replica = this.#replicas[index];
      // Two timeouts may be two frozen replicas. More mean that all are slow.
      const timeout = hedge ? Infinity : patience * 2 ** Math.min(timeouts >> 1, 2) + Math.min(fields.wait_ms ?? 0, longestWait);
      pending[index] = (pending[index] ?? 0) + 1;
      try {
        const left = Math.ceil(Math.min(timeout, deadline - sent));
        const answer = decode(...(await replica.post(method, fields, this.#headers(left), left, options)), expect);
        replica.failure = "";
        if (!hedge || now() < hedge.until) this.#current = index; // else a quicker one may have answered
        return { ...answer, sent, repeated };
      } catch (failure) {
        if (!(failure instanceof Failure)) throw failure;
        failures.set(index, failure);
        replica.failure = failure.message;
        repeated ||= failure.delivered;
        if (now() - sent > timeout * 0.8) timeouts++; // the replica's own deadline comes first
        if (this.#current === index) this.#current = (index + 1) % size;
      } finally {
        pending[index]--;
      }
      const permanent = [...failures.values()].flatMap((failure) => failure.permanent ?? []);
      if (permanent.length > size / 2) throw this.unavailable(permanent.at(-1));
      if (failures.size === size) {
        failures.clear();
        await sleep(50 + Math.random() * 100, undefined, { ref: !hedge });
      }
    }
  }

  /** @param {number} timeout */
  #headers(timeout) {
    const early = Math.ceil(timeout - Math.min(timeout / 10, 100)); // so that the replica can still say why it failed
    const headers = { "Content-Type": "application/json", "Connect-Timeout-Ms": String(early) };
    try {
      return this.#bearerToken ? { ...headers, Authorization: bearer(this.#bearerToken()) } : headers;
    } catch (cause) {
      throw new DeniedError(`the bearerToken function failed: ${cause}`, { cause });
    }
  }

  unavailable(Kind = UnavailableError) {
    const causes = this.#replicas.flatMap(({ url, failure }) => (failure ? `${url}: ${failure}` : [])).join("; ");
    return new Kind(`no replica served the call: ${causes || "timed out"}`);
  }

  /** Closes the idle connections. Releases may still follow. */
  close() {
    setImmediate(() => this.#replicas.forEach((replica) => replica.disconnect()));
  }
}

/**
 * Returns the body of an answer, or the reason of an expected refusal.
 * @param {number} status @param {string} raw @param {string[]} expect
 * @returns {{body: Json, reason: string}}
 */
function decode(status, raw, expect) {
  const body = parseObject(raw);
  if (body && status === 200) return { body, reason: "" };
  const { code, message = "", details } = body ?? { message: raw.slice(0, 200).trim() };
  const detail = Array.isArray(details) ? details.find((d) => d?.type === "quorumlock.v1.Failure")?.debug : undefined;
  // A request that cannot be decoded has no details.
  const reason = code === "invalid_argument" ? "INVALID" : (detail?.reason?.replace("REASON_", "") ?? "");
  if (expect.includes(reason)) return { body: {}, reason };
  if (reason === "INVALID") throw new InvalidError(message);
  if (reason === "DENIED") throw Object.assign(new DeniedError(message), { reason });
  if (status === 401 || status === 403) throw new Failure(`HTTP ${status}: ${message}`, DeniedError);
  if (REFUSALS.includes(code) && reason !== "BUSY")
    throw Object.assign(new RefusedError(message), { reason, retryAfter: detail?.retryAfterMs ?? 0 });
  const transient = reason || status >= 500 || [408, 429, 499].includes(status);
  throw new Failure(`HTTP ${status}: ${message}`, transient ? undefined : UnavailableError);
}

/** @param {string} raw @returns {Json | undefined} */
function parseObject(raw) {
  try {
    return raw.trimStart().startsWith("{") ? JSON.parse(raw) : undefined;
  } catch {
    return undefined;
  }
}
