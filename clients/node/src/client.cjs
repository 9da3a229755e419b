// The client. index.d.cts documents it.

"use strict";

const { address, bearer, count, invalid, knownOptions, MAX_CLIENT, MAX_NAME, MAX_VALUE, milliseconds, text } = require("./arguments.cjs");
const {
  os,
  tls: { createSecureContext },
  util,
} = require("./builtins.cjs");
const { Cancellation, onAbort } = require("./cancellation.cjs");
const { now, nowAtLeast } = require("./clock.cjs");
const { ClosedError, InvalidError, UnavailableError } = require("./errors.cjs");
const { SessionKeeper } = require("./keeper.cjs");
const { CALL_TIMEOUT, PROBE, Transport } = require("./transport.cjs");

/** @import * as api from "../index.cjs" */
/** @import { NumberedClaim } from "./claim.cjs" */
/** @import { CallOptions, Json } from "./transport.cjs" */
/** @template T @typedef {(hold: api.Hold) => T | Promise<T>} Work */

const NO_GENERATOR = "a generator would run after the release: iterate over it inside the function";

class Client {
  #transport;
  #keeper;
  #closed = new Cancellation();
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
    if (typeof work !== "function") throw invalid("work", work, "must be the function to run under the lock");
    if (util.types.isGeneratorFunction(work)) throw invalid("work", work, NO_GENERATOR);
    const { claim, grant } = await this.#acquire(name, options);
    let outcome;
    try {
      claim.check(nowAtLeast());
      const value = await work(holdOf(claim, grant));
      if (util.types.isGeneratorObject(value)) throw invalid("result of work", value, NO_GENERATOR);
      outcome = { value };
    } catch (cause) {
      outcome = { cause };
    }
    const loss = await claim.leave();
    if ("cause" in outcome) throw loss && outcome.cause !== claim.ended.reason ? claim.lost(loss, { cause: outcome.cause }) : outcome.cause;
    if (loss) throw claim.lost(loss);
    return outcome.value;
  }

  /** @param {string} name @param {api.LockOptions} options */
  async #acquire(name, options) {
    const request = acquireRequest(name, options);
    const { timeout = Infinity, signal } = options;
    if (signal !== undefined && !(signal instanceof AbortSignal)) throw invalid("signal", signal, "must be an AbortSignal");
    signal?.throwIfAborted();
    const cancellation = new Cancellation();
    const unfollow = cancellation.follow(this.#closed);
    const unsubscribe = signal && onAbort(signal, () => cancellation.cancel(() => signal.reason));
    try {
      return await this.#keeper.acquire(request, milliseconds("timeout", timeout, Infinity), cancellation);
    } finally {
      unfollow();
      unsubscribe?.();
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
    if (!util.types.isDate(planned) || Number.isNaN(planned.getTime())) throw invalid("planned", planned, "must be a valid Date");
    const request = { job: text("job", job, MAX_NAME), planned: planned.toISOString() };
    const deadline = now() + CALL_TIMEOUT;
    // A lost answer loses the run, so first find a replica that has a quorum: only that one says that a session is unknown.
    await this.#call("KeepAlive", PROBE, { deadline, expect: ["SESSION"], cancellation: this.#closed });
    const { body, repeated } = await this.#call("ClaimTick", request, { deadline, patience: CALL_TIMEOUT / 3 });
    if (repeated && !body.claimed) {
      throw new UnavailableError(
        `job ${JSON.stringify(job)}: the run is claimed, perhaps by an attempt of this call whose answer was lost`,
      );
    }
    return body.claimed;
  }

  /** @param {string} method @param {Json} fields @param {Partial<CallOptions>} [options] */
  #call(method, fields, options) {
    const request = () => {
      this.#closed.throwIfCancelled();
      return fields;
    };
    return this.#transport.call(method, request, { deadline: now() + CALL_TIMEOUT, patience: this.#transport.patience(), ...options });
  }

  close() {
    const reason = new ClosedError("the client was closed");
    this.#closed.cancel(() => reason);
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
    mode: shared ? "MODE_SHARED" : "MODE_EXCLUSIVE",
    lock_delay_ms: milliseconds("lockDelay", lockDelay),
    value: text("value", value, MAX_VALUE),
  };
  if (typeof shared !== "boolean") throw invalid("shared", shared, "must be a boolean");
  if (limit === undefined) {
    if (permits !== undefined) throw invalid("permits", permits, "needs a limit");
    return request;
  }
  if (shared) throw invalid("limit", limit, "a lock is either shared or counted");
  return { ...request, mode: "MODE_COUNTED", limit: count("limit", limit), permits: count("permits", permits ?? 1) };
}

/** @param {NumberedClaim} claim @param {Json} grant @returns {api.Hold} */
function holdOf(claim, grant) {
  /** @type {AbortSignal | undefined} */
  let signal;
  return {
    name: claim.name,
    token: BigInt(grant.token),
    slots: grant.slots ?? [],
    // A signal and its error are costly, and short work seldom reads them.
    get signal() {
      return (signal ??= claim.ended.toSignal());
    },
    set signal(replacement) {
      signal = replacement;
    },
    check: () => claim.check(),
  };
}

/** @param {Json} fields @returns {api.Claim} */
function claimOf({ client, token, mode, slots, value, since }) {
  return { client, token: BigInt(token), mode: mode.replace("MODE_", "").toLowerCase(), slots, value, since: new Date(since) };
}

exports.Client = Client;
