// One request and its response, through node:http or node:https.

"use strict";

const { Buffer, http, https } = require("./builtins.cjs");
const { sleep } = require("./timer.cjs");

/** @import { ClientRequest, IncomingMessage, RequestOptions } from "node:http" */
/** @import { LookupFunction, Socket } from "node:net" */
/** @import { Addresses } from "./addresses.cjs" */
/** @typedef {{status: number, text: string}} Response */

const MAX_HEADERS = 64 << 10;
/** Above the largest answer of Describe, which is 4 MiB as protobuf. */
const MAX_BODY = 64 << 20;

/** Once connected, it does not keep the process alive. */
class Exchange {
  /** From then on, the request may have reached the server. */
  connected = false;
  /** The IP address that it has reached, or tries first. */
  address = "";
  /** @type {PromiseWithResolvers<Response>} */
  #outcome = Promise.withResolvers();
  #request;
  /** @type {IncomingMessage | undefined} */
  #incoming;

  /** @param {RequestOptions} options @param {string} body @param {Addresses} addresses */
  constructor(options, body, addresses) {
    /** @type {LookupFunction} */
    const lookup = (name, lookupOptions, done) => {
      addresses
        .resolve(name, lookupOptions)
        .then((all) => {
          this.address = all[0].address;
          if (lookupOptions.all) done(null, all);
          else done(null, all[0].address, all[0].family);
        })
        .catch((error) => this.abort(error));
    };
    const { request } = options.protocol === "https:" ? https : http;
    this.#request = request({ ...options, method: "POST", lookup, maxHeaderSize: MAX_HEADERS, insecureHTTPParser: false });
    this.#request.on("socket", (socket) => this.#use(socket));
    this.#request.on("response", (incoming) => this.#read(incoming));
    this.#request.on("error", (error) => this.#broken(error)).on("close", () => this.#broken());
    this.#request.end(body);
    runFakedTicks(this.#request);
  }

  get response() {
    return this.#outcome.promise;
  }

  /** Rejects the response at once, and closes the connection. @param {Error} error */
  abort(error) {
    this.#outcome.reject(error);
    // Without its socket, a destroyed request would leave that to the pool, where it keeps the process alive until it has connected.
    if (this.#request.socket) this.#request.destroy();
    else this.#request.once("socket", () => this.#request.destroy());
  }

  /** @param {Socket} socket */
  #use(socket) {
    const connected = () => {
      this.connected = true;
      this.address = socket.remoteAddress ?? this.address;
      socket.unref(); // not earlier: for each further address of a name, Node makes a new handle, which is referenced
    };
    if (!socket.pending) return connected();
    socket.once("connect", () => {
      connected();
      socket.setNoDelay().setKeepAlive(true, 1000);
    });
  }

  /** @param {IncomingMessage} incoming */
  #read(incoming) {
    this.#incoming = incoming;
    /** @type {Buffer[]} */
    const parts = [];
    let size = 0;
    incoming.on("data", (part) => {
      size += part.length;
      if (size > MAX_BODY) this.abort(new Error(`the response exceeds ${MAX_BODY} bytes`));
      else parts.push(part);
    });
    incoming.on("end", () => this.#outcome.resolve({ status: incoming.statusCode ?? 0, text: Buffer.concat(parts).toString() }));
  }

  /** What happens to the connection after a whole response does not spoil that response. @param {Error} [error] */
  #broken(error) {
    if (!this.#incoming?.complete) this.#outcome.reject(error ?? new Error("the connection was closed before the end of the response"));
  }
}

/**
 * node:http does nothing without process.nextTick, which sinon's fake timers replace by default. So run their queue during the request.
 * @param {ClientRequest} request
 */
async function runFakedTicks(request) {
  const { clock } = /** @type {{clock?: {runMicrotasks(): void}}} */ (process.nextTick);
  if (!clock) return;
  let closed = false;
  request.on("close", () => (closed = true));
  await sleep(0, { ref: false });
  if (request.socket) return; // Jest fakes only a copy of process
  for (; !closed; await sleep(0, { ref: false })) clock.runMicrotasks();
}

exports.Exchange = Exchange;
