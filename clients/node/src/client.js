// The client. index.d.ts documents it.

import { setMaxListeners } from "node:events";
import os from "node:os";
import { createSecureContext } from "node:tls";
import { isDate } from "node:util/types";
import { address, bearer, count, invalid, knownOptions, MAX_CLIENT, MAX_NAME, MAX_VALUE, milliseconds, text } from "./arguments.js";
import { now } from "./clock.js";
import { ClosedError, InvalidError, UnavailableError } from "./errors.js";
import { SessionKeeper } from "./keeper.js";
import { CALL_TIMEOUT, Transport } from "./transport.js";

/** @import * as api from "../index.js" */
/** @import { CallOptions, Json } from "./transport.js" */
/** @template T @typedef {(hold: api.Hold) => T | Promise<T>} Work */

export class Client {
  #transport;
  #keeper;
  #closed = new AbortController();
  /** @type {Promise<void> | undefined} */
  #closing;

  /** @param {readonly string[] | string} replicas @param {api.ClientOptions} options */
  constructor(replicas, options = {}) {
    const given = typeof replicas === "string" ? [replicas] : replicas;
    if (!Array.isArray(given) || given.length === 0) throw invalid("replicas", replicas, "must be an array of one or more URLs");
    const urls = [...new Set(given.map(address))];
    knownOptions(options, ["name", "ttl", "bearerToken", "tls"]);
    const { name, ttl = 0, bearerToken, tls } = options;
    if (bearerToken !== undefined && typeof bearerToken !== "function") bearer(bearerToken);
    this.#transport = new Transport(urls, typeof bearerToken === "string" ? () => bearerToken : bearerToken, tlsOptions(tls, urls));
    const client = text("name", name ?? "", MAX_CLIENT) || `${os.hostname()}/${process.pid}`;
    this.#keeper = new SessionKeeper(this.#transport, { client, ttl_ms: milliseconds("ttl", ttl), numbered: true });
    setMaxListeners(0, this.#closed.signal);
  }

  /**
   * @template T
   * @param {string} name @param {api.LockOptions | Work<T>} options @param {Work<T>} [work]
   * @returns {Promise<T>}
   */
  async lock(name, options = {}, work) {
    if (typeof options === "function") {
      if (work !== undefined) throw invalid("options", options, "must be an object, and precede the function");
      [options, work] = [{}, options];
    }
    if (typeof work !== "function") throw invalid("work", work ?? options, "must be the function to run under the lock");
    const { claim, grant } = await this.#acquire(name, options);
    let outcome;
    try {
      claim.check();
      outcome = {
        value: await work({ name, token: BigInt(grant.token), slots: grant.slots ?? [], signal: claim.signal, check: () => claim.check() }),
      };
    } catch (cause) {
      outcome = { cause };
    }
    const loss = await claim.leave();
    if ("cause" in outcome)
      throw loss && outcome.cause !== claim.signal.reason ? claim.lost(loss, { cause: outcome.cause }) : outcome.cause;
    if (loss) throw claim.lost(loss);
    return outcome.value;
  }

  /** @param {string} name @param {api.LockOptions} options */
  async #acquire(name, options) {
    const request = acquireRequest(name, options);
    const { timeout = Infinity, signal } = options;
    if (signal !== undefined && !(signal instanceof AbortSignal)) throw invalid("signal", signal, "must be an AbortSignal");
    // AbortSignal.any leaks memory in Node 20 if a source lives long.
    const either = new AbortController();
    const sources = signal ? [signal, this.#closed.signal] : [this.#closed.signal];
    const abort = () => either.abort(sources.find((source) => source.aborted)?.reason);
    try {
      for (const source of sources) {
        source.throwIfAborted();
        source.addEventListener("abort", abort);
      }
      return await this.#keeper.acquire(request, milliseconds("timeout", timeout, Infinity), either.signal);
    } finally {
      for (const source of sources) source.removeEventListener("abort", abort);
    }
  }

  /** @param {string} name @returns {Promise<api.Lock>} */
  async describe(name) {
    const { lock } = (await this.#call("Describe", { name: text("name", name, MAX_NAME) })).body;
    const [holders, waiters] = [lock.holders.map(claimOf), lock.waiters.map(claimOf)];
    return {
      name,
      limit: lock.limit,
      holders,
      waiters,
      omittedHolders: lock.omitted_holders ?? 0,
      omittedWaiters: lock.omitted_waiters ?? 0,
    };
  }

  /** @param {string} job @param {Date} planned */
  async claimTime(job, planned) {
    if (!isDate(planned) || Number.isNaN(planned.getTime())) throw invalid("planned", planned, "must be a valid Date");
    const request = { job: text("job", job, MAX_NAME), planned: planned.toISOString() };
    const deadline = now() + CALL_TIMEOUT;
    // A lost answer loses the run, so first find a replica that has a quorum: only that one says that a session is unknown.
    await this.#call("KeepAlive", { session_id: "probe of a client" }, { deadline, expect: ["SESSION"], signal: this.#closed.signal });
    const { body, repeated } = await this.#call("ClaimTick", request, { deadline, patience: CALL_TIMEOUT / 3 });
    if (repeated && body.claimed !== true) {
      throw new UnavailableError(
        `job ${JSON.stringify(job)}: the run is claimed, perhaps by an attempt of this call whose answer was lost`,
      );
    }
    return body.claimed === true;
  }

  /** @param {string} method @param {Json} fields @param {Partial<CallOptions>} [options] */
  #call(method, fields, options) {
    const request = () => {
      this.#closed.signal.throwIfAborted();
      return fields;
    };
    return this.#transport.call(method, request, { deadline: now() + CALL_TIMEOUT, patience: this.#transport.patience(), ...options });
  }

  close() {
    this.#closed.abort(new ClosedError("the client was closed"));
    return (this.#closing ??= this.#keeper.close());
  }
}

/** @param {api.ClientOptions["tls"]} tls @param {string[]} urls */
function tlsOptions(tls, urls) {
  if (tls === undefined) return undefined;
  if (typeof tls !== "object" || tls === null) throw invalid("tls", tls, "must be an object");
  const plain = urls.find((url) => !url.startsWith("https:"));
  if (plain) throw invalid("replica", plain, "must begin with https:// if there are tls options");
  for (const [option, pem] of Object.entries({ ca: tls.ca, cert: tls.cert, key: tls.key })) {
    if ([pem].flat().some((part) => typeof part === "string" && !part.includes("-----BEGIN"))) {
      throw new InvalidError(`invalid tls.${option}: must be the contents of a PEM file, not its path`);
    }
  }
  try {
    return { ...tls, secureContext: tls.secureContext ?? createSecureContext(tls) };
  } catch (cause) {
    throw new InvalidError(`invalid tls: ${/** @type {Error} */ (cause).message}`, { cause });
  }
}

/** @param {string} name @param {api.LockOptions} options @returns {Json} */
function acquireRequest(name, options) {
  knownOptions(options, ["timeout", "signal", "shared", "limit", "permits", "lockDelay", "value"]);
  const { shared = false, limit, permits, lockDelay = 0, value = "" } = options;
  const request = {
    name: text("name", name, MAX_NAME),
    lock_delay_ms: milliseconds("lockDelay", lockDelay),
    value: text("value", value, MAX_VALUE),
  };
  if (typeof shared !== "boolean") throw invalid("shared", shared, "must be a boolean");
  if (limit === undefined) {
    if (permits !== undefined) throw invalid("permits", permits, "needs a limit");
    return { ...request, mode: shared ? "MODE_SHARED" : "MODE_EXCLUSIVE" };
  }
  if (shared) throw invalid("limit", limit, "a lock is either shared or counted");
  return { ...request, mode: "MODE_COUNTED", limit: count("limit", limit), permits: count("permits", permits ?? 1) };
}

/** @param {Json} fields @returns {api.Claim} */
function claimOf({ client, token, mode, slots, value, since }) {
  return { client, token: BigInt(token), mode: mode.replace("MODE_", "").toLowerCase(), slots, value, since: new Date(since) };
}
