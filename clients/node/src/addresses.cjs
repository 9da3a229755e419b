// The addresses of a host name.

"use strict";

const { dns } = require("./builtins.cjs");
const { sleep } = require("./timer.cjs");

/** @import { LookupAddress, LookupOptions } from "node:dns" */
/** @import { LookupFunction } from "node:net" */

/** After this, the last addresses serve while the lookup goes on. It is below the shortest timeout of an attempt. */
const LOOKUP_WAIT = 50;

/** Keeps the last result of a lookup, so that a hold does not depend on the name server. */
class Addresses {
  #resolver;
  /** @type {LookupAddress[]} */
  #known = [];
  /** @type {string[]} The latest failure comes last. */
  #failed = [];
  /** @type {Promise<Error | null | void> | undefined} Connections share it, since lookups that hang would fill Node's thread pool. */
  #pending;

  /** @param {LookupFunction} [resolver] replaces dns.lookup */
  constructor(resolver) {
    this.#resolver = resolver;
  }

  /** Returns at least one address, in the order in which to try them. @param {string} host @param {LookupOptions} options */
  async resolve(host, options) {
    if (!this.#pending) {
      const lookup = this.#lookUp(host, options).finally(() => (this.#pending = undefined));
      this.#pending = this.#known.length ? Promise.race([lookup, sleep(LOOKUP_WAIT, { ref: false })]) : lookup;
    }
    const error = await this.#pending;
    if (!this.#known.length) throw error ?? new Error(`${host} has no address`);
    return this.#known.toSorted((a, b) => this.#failed.indexOf(a.address) - this.#failed.indexOf(b.address));
  }

  /** @param {string} host @param {LookupOptions} options @returns {Promise<Error | null>} */
  #lookUp(host, options) {
    const lookup = this.#resolver ?? /** @type {LookupFunction} */ (dns.lookup);
    return new Promise((resolve) => {
      lookup(host, { ...options, all: true }, (error, found, family = 4) => {
        if (!error && found.length) this.#known = typeof found === "string" ? [{ address: found, family }] : found;
        resolve(error);
      });
    });
  }

  /** Puts an address behind all others. @param {string} failed */
  demote(failed) {
    this.#failed = this.#failed.filter((other) => other !== failed && this.#known.some(({ address }) => address === other));
    this.#failed.push(failed);
  }
}

exports.Addresses = Addresses;
