// An address of the lock service, and its pool of connections.

"use strict";

const { Addresses } = require("./addresses.cjs");
const { http, https } = require("./builtins.cjs");
const { UnavailableError } = require("./errors.cjs");
const { Exchange } = require("./exchange.cjs");
const { Failure } = require("./failure.cjs");
const { Timer } = require("./timer.cjs");
const { waits } = require("./waits.cjs");

/** @import { ConnectionOptions } from "node:tls" */
/** @import { Cancellation } from "./cancellation.cjs" */

const NO_DESCRIPTOR = ["EMFILE", "ENFILE"];
/** With a limit on connections, a renewal could be queued behind calls that wait for locks. */
const POOL = { keepAlive: true, maxSockets: Infinity, maxFreeSockets: 32 };

class Replica {
  /** Of the latest attempt. */
  failure = "";
  /** It has given an answer that only the lock service gives. */
  verified = false;
  /** @type {Set<string>} Fields of its answers to releases, which a probe has shown to come from the lock service. */
  releaseFields = new Set();
  #target;
  /** Its own, since the global agent may have a limit or a proxy. */
  #agent;
  #addresses;
  /** @type {Exchange | undefined} */
  #latest;

  /** @param {string} url @param {ConnectionOptions | undefined} tls */
  constructor(url, tls) {
    this.url = url;
    const { protocol, hostname, port, pathname } = new URL(`${url}/quorumlock.v1.LockService/`);
    const secure = protocol === "https:";
    const endpoint = { host: hostname.replace(/^\[|\]$/g, ""), port: Number(port || (secure ? 443 : 80)) };
    const { lookup, ...tlsOptions } = tls ?? {};
    this.#target = { protocol, ...endpoint, path: pathname };
    // A resumed TLS session would skip the check of the server's certificate.
    this.#agent = secure ? new https.Agent({ ...tlsOptions, ...endpoint, ...POOL, maxCachedSessions: 0 }) : new http.Agent(POOL);
    this.#addresses = new Addresses(lookup);
  }

  /**
   * Sends one request. The timeout covers everything from the DNS lookup to the last byte.
   * @param {string} method @param {string} body @param {Record<string, string>} headers
   * @param {{timeout: number, cancellation?: Cancellation, ref: boolean}} options ref keeps the process alive
   */
  async post(method, body, headers, { timeout, cancellation, ref }) {
    cancellation?.throwIfCancelled();
    const { generation } = waits;
    const options = { ...this.#target, path: this.#target.path + method, headers, agent: this.#agent };
    const exchange = (this.#latest = new Exchange(options, body, this.#addresses));
    const timer = new Timer(timeout, () => exchange.abort(new Error("timed out")), { ref });
    const unsubscribe = cancellation?.subscribe(() => exchange.abort(new Error("cancelled")));
    try {
      const response = await exchange.response;
      if (response.status >= 500) this.moveOn(exchange); // another server behind the name or the balancer may serve
      return response;
    } catch (error) {
      cancellation?.throwIfCancelled();
      this.moveOn(exchange); // the idle connections are likely to be dead too
      const { code = "", message } = /** @type {NodeJS.ErrnoException} */ (error);
      if (NO_DESCRIPTOR.includes(code)) waits.reduce(generation);
      const handshake = /CERT|^ERR_SSL|^ERR_TLS|^EPROTO$|^UNABLE_TO/.test(code);
      throw new Failure(message.trim() || code, handshake ? UnavailableError : undefined, !handshake && exchange.connected);
    } finally {
      timer.cancel();
      unsubscribe?.();
    }
  }

  /** Makes the next request take a new connection, to another address if the name has one. */
  moveOn(from = this.#latest) {
    if (from) this.#addresses.demote(from.address);
    this.#disconnect();
  }

  /** Closes the idle connections. The agent's destroy would also end the requests under way. */
  #disconnect() {
    for (const socket of Object.values(this.#agent.freeSockets).flat()) socket?.destroy();
  }

  /** Keeps no more idle connections. Requests may still follow. */
  close() {
    this.#agent.maxFreeSockets = 0;
    this.#disconnect();
  }
}

exports.Replica = Replica;
