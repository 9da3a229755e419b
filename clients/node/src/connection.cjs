// An HTTP/1.1 connection. node:http takes several times the CPU for a request.

"use strict";

const { Buffer, net, tls } = require("./builtins.cjs");
const { Response } = require("./response.cjs");

/** @import { LookupFunction } from "node:net" */
/** @import { Addresses } from "./addresses.cjs" */
/** @import { ConnectionOptions } from "node:tls" */
/** @typedef {(outcome: Response | NodeJS.ErrnoException) => void} Callback */

/** All connections share it, since each read is parsed at once. */
const buffer = Buffer.allocUnsafe(64 << 10);

/** Carries one request at a time. Once connected, it does not keep the process alive. */
class Connection {
  /** From then on, a request may have reached the server. */
  connected = false;
  closed = false;
  /** The IP address that it has reached, or tries first. */
  address = "";
  #socket;
  /** @type {{response: Response, callback: Callback} | undefined} */
  #exchange;

  /** @param {URL} url @param {ConnectionOptions | undefined} tlsOptions @param {Addresses} addresses */
  constructor(url, tlsOptions, addresses) {
    const secure = url.protocol === "https:";
    const host = url.hostname.replace(/^\[|\]$/g, "");
    const port = Number(url.port || (secure ? 443 : 80));
    /** @type {LookupFunction} */
    const lookup = (name, lookupOptions, done) => {
      addresses
        .resolve(name, lookupOptions)
        .then((all) => {
          this.address = all[0].address;
          if (lookupOptions.all) done(null, all);
          else done(null, all[0].address, all[0].family);
        })
        .catch((error) => this.close(error));
    };
    const options = { host, port, lookup, onread: { buffer, callback: (/** @type {number} */ size) => this.#read(size) } };
    const servername = tlsOptions?.servername ?? (net.isIP(host) ? "" : host);
    this.#socket = secure ? tls.connect({ ...tlsOptions, servername, ...options }) : connectTCP(options);
    this.#socket.unref();
    this.#socket.on("connect", () => {
      this.connected = true;
      this.address = this.#socket.remoteAddress ?? this.address;
      this.#socket.unref(); // for each further address of a name, Node makes a new handle, which is referenced
      this.#socket.setNoDelay().setKeepAlive(true, 1000);
    });
    this.#socket.on("error", (error) => this.close(error));
    this.#socket.on("end", () => this.#end()).on("close", () => this.#end());
  }

  /** @param {string} request @param {Callback} callback is called once */
  send(request, callback) {
    this.#exchange = { response: new Response(), callback };
    this.#socket.write(request);
  }

  /** @param {Error} [error] for the request in flight */
  close(error) {
    this.closed = true;
    this.#socket.destroy();
    if (this.#exchange) this.#finish(error ?? new Error("socket hang up"));
  }

  /** @param {number} size */
  #read(size) {
    const response = this.#exchange?.response;
    try {
      if (!response)
        this.close(); // such as a 408 on an idle connection
      else if (response.push(buffer.subarray(0, size))) {
        this.#finish(response);
        if (!response.reusable) this.close();
      }
    } catch (error) {
      this.close(/** @type {Error} */ (error));
    }
    return true;
  }

  #end() {
    if (this.#exchange?.response.endsAtClose) this.#finish(this.#exchange.response);
    this.close();
  }

  /** @param {Response | Error} outcome */
  #finish(outcome) {
    const exchange = this.#exchange;
    this.#exchange = undefined;
    exchange?.callback(outcome);
  }
}

/**
 * Given an IP address, Node waits for process.nextTick, which sinon's fake timers replace by default. After a lookup it does not.
 * @param {{host: string, port: number}} options
 */
function connectTCP(options) {
  const { host } = options;
  const family = net.isIP(host);
  if (!family) return net.connect(options);
  // Node must not take the name for an IP address, and interceptors such as nock put it into a URL.
  const name = family === 4 ? `${host}.` : `[${host}]`;
  return net.connect({ ...options, host: name, autoSelectFamily: false, lookup: (_, __, done) => done(null, host, family) });
}

exports.Connection = Connection;
