// Calls of the lock service, as JSON over HTTP/1.1, with failover.

"use strict";

const { decode, hasEmptyAnswer } = require("./answer.cjs");
const { bearer } = require("./arguments.cjs");
const { now, nowAtLeast } = require("./clock.cjs");
const { DeniedError, UnavailableError } = require("./errors.cjs");
const { Failure } = require("./failure.cjs");
const { Replica } = require("./replica.cjs");
const { sleep } = require("./timer.cjs");

/** @import { ConnectionOptions } from "node:tls" */
/** @import { Cancellation } from "./cancellation.cjs" */

/** Outlasts an election and the loss of a fast-tier owner, with the default options. */
const CALL_TIMEOUT = 15_000;
const DEFAULT_LEASE = 7000;
/** For three attempts. */
const FAILOVER_TIME = DEFAULT_LEASE / 2;
/** A KeepAlive that changes nothing, since no session has this id. */
const PROBE = { session_id: "probe of a client" };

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
 * @property {Cancellation} [cancellation]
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

/** Stays with one replica until an attempt fails there. */
class Transport {
  #replicas;
  #bearerToken;
  #current;

  /** @param {string[]} urls @param {(() => string) | undefined} bearerToken @param {ConnectionOptions | undefined} tls */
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
    const { deadline, patience, cancellation, longestWait = 0, hedge } = options;
    const [size, pending] = [this.#replicas.length, hedge?.pending ?? []];
    /** @type {Map<number, Failure>} in this pass over the replicas */
    const failures = new Map();
    for (let repeated = false, timeouts = 0; ;) {
      cancellation?.throwIfCancelled();
      const [fields, sent] = [request(), nowAtLeast()];
      if (sent >= Math.min(deadline, hedge?.until ?? Infinity)) throw this.unavailable();
      const index = this.#choose(failures, pending);
      const replica = this.#replicas[index];
      // An unanswered renewal may be on a connection that a NAT has dropped, along with all idle ones.
      if (pending.some(Boolean)) replica.moveOn();
      // Two timeouts may be two frozen replicas. More mean that all are slow.
      const timeout = hedge ? Infinity : patience * 2 ** Math.min(timeouts >> 1, 2) + Math.min(fields.wait_ms ?? 0, longestWait);
      pending[index] = (pending[index] ?? 0) + 1;
      try {
        const end = Math.min(sent + timeout, deadline);
        const { body, reason } = await this.#attempt(replica, method, fields, end, options);
        if (!reason && hasEmptyAnswer(method)) await this.#verify(replica, Object.keys(body), end, options);
        replica.verified = true;
        replica.failure = "";
        if (!hedge || now() < hedge.until) this.#current = index; // else a quicker one may have answered
        return { body, reason, sent, repeated };
      } catch (failure) {
        if (!(failure instanceof Failure)) throw failure;
        failures.set(index, failure);
        replica.failure = failure.message;
        repeated ||= failure.delivered;
        if (failure.permanent) replica.verified = false;
        if (now() - sent > timeout * 0.8) timeouts++; // the replica's own deadline comes first
        if (this.#current === index) this.#current = (index + 1) % size;
      } finally {
        pending[index]--;
      }
      const permanent = [...failures.values()].flatMap((failure) => failure.permanent ?? []);
      if (permanent.length > size / 2) throw this.unavailable(permanent.at(-1));
      if (failures.size === size) {
        failures.clear();
        await sleep(50 + Math.random() * 100, { ref: !hedge });
      }
    }
  }

  /**
   * Returns the untried replica with the fewest pending attempts, beginning at the current one.
   * @param {Map<number, Failure>} failures @param {number[]} pending
   */
  #choose(failures, pending) {
    let best = -1;
    for (let i = 0; i < this.#replicas.length; i++) {
      const index = (this.#current + i) % this.#replicas.length;
      if (!failures.has(index) && (best < 0 || (pending[index] ?? 0) < (pending[best] ?? 0))) best = index;
    }
    return best;
  }

  /** @param {Replica} replica @param {string} method @param {Json} fields @param {number} end @param {CallOptions} options */
  async #attempt(replica, method, fields, end, { cancellation, expect = [], hedge }) {
    const timeout = Math.max(Math.ceil(end - nowAtLeast()), 1);
    const response = await replica.post(method, JSON.stringify(fields), this.#headers(timeout), { timeout, cancellation, ref: !hedge });
    return decode(method, response, expect, replica.verified);
  }

  /**
   * Any server might answer with an object. If that passed for a release, the lock would stay held as long as the session.
   * A new field comes from a later version, or from another service that has taken over the address.
   * @param {Replica} replica @param {string[]} fields of the answer @param {number} end @param {CallOptions} options
   */
  async #verify(replica, fields, end, options) {
    if (replica.verified && fields.every((field) => replica.releaseFields.has(field))) return;
    try {
      await this.#attempt(replica, "KeepAlive", PROBE, end, { ...options, expect: ["SESSION"] });
    } catch (error) {
      if (error instanceof Failure) error.delivered = true; // the call before the probe was
      throw error;
    }
    for (const field of fields) replica.releaseFields.add(field);
  }

  /** @param {number} timeout */
  #headers(timeout) {
    const early = Math.ceil(timeout - Math.min(timeout / 10, 100)); // so that the replica can still say why it failed
    const headers = { "Content-Type": "application/json", "Connect-Protocol-Version": "1", "Connect-Timeout-Ms": String(early) };
    try {
      return this.#bearerToken ? { ...headers, Authorization: bearer(this.#bearerToken()) } : headers;
    } catch (cause) {
      throw new DeniedError(`the bearerToken function failed: ${cause}`, { cause });
    }
  }

  unavailable(Kind = UnavailableError) {
    const causes = this.#replicas.flatMap(({ url, failure }) => (failure ? `${url}: ${failure}` : [])).join("; ");
    const known = Kind !== UnavailableError || this.#replicas.some(({ verified }) => verified);
    const hint = known ? "" : " (each URL must be one at which a replica serves remote.NewHandler)";
    return new Kind(`no replica served the call: ${causes || "timed out"}${hint}`);
  }

  /** Closes the idle connections. Releases may still follow. */
  close() {
    for (const replica of this.#replicas) replica.close();
  }
}

exports.CALL_TIMEOUT = CALL_TIMEOUT;
exports.FAILOVER_TIME = FAILOVER_TIME;
exports.PROBE = PROBE;
exports.Transport = Transport;
