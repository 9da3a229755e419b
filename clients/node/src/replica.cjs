// An address of the lock service, and its pool of connections.

"use strict";

const { Addresses } = require("./addresses.cjs");
const { Buffer } = require("./builtins.cjs");
const { Connection } = require("./connection.cjs");
const { UnavailableError } = require("./errors.cjs");
const { Failure } = require("./failure.cjs");
const { Response } = require("./response.cjs");
const { Timer } = require("./timer.cjs");
const { waits } = require("./waits.cjs");

/** @import { ConnectionOptions } from "node:tls" */
/** @import { Cancellation } from "./cancellation.cjs" */

const NO_DESCRIPTOR = ["EMFILE", "ENFILE"];

class Replica {
  /** Of the latest attempt. */
  failure = "";
  /** It has given an answer that only the lock service gives. */
  verified = false;
  /** @type {Set<string>} Fields of its answers to releases, which a probe has shown to come from the lock service. */
  releaseFields = new Set();
  #target;
  #tls;
  #path;
  #host;
  #addresses;
  /** @type {Connection | undefined} Of the latest request. */
  #latest;
  /** @type {Connection[]} */
  #idle = [];
  #maxIdle = 32;

  /** @param {string} url @param {ConnectionOptions | undefined} tls */
  constructor(url, tls) {
    this.url = url;
    this.#target = new URL(`${url}/quorumlock.v1.LockService/`);
    this.#path = this.#target.pathname;
    this.#host = this.#target.host;
    this.#tls = tls;
    this.#addresses = new Addresses(this.#target.protocol === "https:" ? tls?.lookup : undefined);
  }

  /**
   * Sends one request. The timeout covers everything from the DNS lookup to the last byte.
   * @param {string} method @param {string} body @param {string} headers lines with their CRLF
   * @param {{timeout: number, cancellation?: Cancellation, ref: boolean}} options ref keeps the process alive
   */
  async post(method, body, headers, { timeout, cancellation, ref }) {
    cancellation?.throwIfCancelled();
    const { generation } = waits;
    const connection = (this.#latest = this.#take());
    const head = `POST ${this.#path}${method} HTTP/1.1\r\nHost: ${this.#host}\r\n${headers}Content-Length: ${Buffer.byteLength(body)}`;
    /** @type {Promise<Response | NodeJS.ErrnoException>} */
    const exchange = new Promise((resolve) => connection.send(`${head}\r\n\r\n${body}`, resolve));
    const timer = new Timer(timeout, () => connection.close(new Error("timed out")), { ref });
    const unsubscribe = cancellation?.subscribe(() => connection.close());
    const outcome = await exchange;
    timer.cancel();
    unsubscribe?.();
    if (outcome instanceof Response) {
      if (!connection.closed && this.#idle.length < this.#maxIdle) this.#idle.push(connection);
      else connection.close();
      if (outcome.status >= 500) this.moveOn(connection); // another server behind the name or the balancer may serve
      return outcome;
    }
    cancellation?.throwIfCancelled();
    this.moveOn(connection); // the idle ones are likely to be dead too
    const { code = "", message } = outcome;
    if (NO_DESCRIPTOR.includes(code)) waits.reduce(generation);
    const handshake = /CERT|^ERR_SSL|^ERR_TLS|^EPROTO$|^UNABLE_TO/.test(code);
    throw new Failure(message.trim() || code, handshake ? UnavailableError : undefined, !handshake && connection.connected);
  }

  #take() {
    for (let connection; (connection = this.#idle.pop());) {
      if (!connection.closed) return connection;
    }
    return new Connection(this.#target, this.#tls, this.#addresses);
  }

  /** Makes the next request take a new connection, to another address if the name has one. */
  moveOn(from = this.#latest) {
    if (from) this.#addresses.demote(from.address);
    this.#disconnect();
  }

  /** Closes the idle connections. */
  #disconnect() {
    for (const connection of this.#idle.splice(0)) connection.close();
  }

  /** Keeps no more idle connections. Requests may still follow. */
  close() {
    this.#maxIdle = 0;
    this.#disconnect();
  }
}

exports.Replica = Replica;
