// Checks of arguments. The replicas check the limits that depend on them.

"use strict";

const { Buffer, util } = require("./builtins.cjs");
const { InvalidError } = require("./errors.cjs");

const UINT32_MAX = 2 ** 32 - 1;
/** In bytes. */
const MAX_NAME = 512;
const MAX_CLIENT = 256;
const MAX_VALUE = 1024;

/** @type {(what: string, value: unknown, rule: string) => InvalidError} */
const invalid = (what, value, rule) => new InvalidError(`invalid ${what} ${util.inspect(value, { depth: -1 }).slice(0, 80)}: ${rule}`);

/** @param {string} what @param {unknown} value @param {number} maxBytes */
function text(what, value, maxBytes) {
  if (typeof value !== "string" || /\p{Surrogate}/u.test(value) || Buffer.byteLength(value) > maxBytes) {
    throw invalid(what, value, `must be a string of at most ${maxBytes} bytes of UTF-8, without lone surrogates`);
  }
  return value;
}

/** @param {string} what @param {unknown} value */
function count(what, value) {
  if (typeof value !== "number" || !Number.isInteger(value) || value < 1 || value > UINT32_MAX) {
    throw invalid(what, value, "must be an integer from 1 to 2**32 - 1");
  }
  return value;
}

/** @param {string} what @param {unknown} value */
function milliseconds(what, value, max = UINT32_MAX) {
  if (typeof value !== "number" || !(value >= 0)) throw invalid(what, value, "must be a number of milliseconds, 0 or more");
  if (value > max) throw invalid(what, value, "must be less than 49 days, in milliseconds");
  return Math.ceil(value);
}

/**
 * Refuses unknown options: a misspelled `timeout` would wait forever.
 * @param {unknown} options @param {string[]} names
 */
function knownOptions(options, names) {
  if (typeof options !== "object" || options === null) throw invalid("options", options, "must be an object");
  const unknown = Object.keys(options).find((key) => !names.includes(key));
  if (unknown !== undefined) throw invalid("option", unknown, `must be one of ${names.join(", ")}`);
}

/** @param {unknown} token */
function bearer(token) {
  if (typeof token !== "string" || !/^[!-~]+$/.test(token.trim())) {
    throw new InvalidError(
      "invalid bearerToken: must be visible ASCII without a 'Bearer ' prefix, as a string or from a synchronous function",
    );
  }
  return `Bearer ${token.trim()}`;
}

/** @param {unknown} value */
function address(value) {
  const given = typeof value === "string" ? value.trim() : "";
  if (given.includes("@")) throw new InvalidError("invalid replica: the URL must have no user or password: use bearerToken");
  if (!/^https?:\/\/[^\s?#,]+$/i.test(given) || !URL.canParse(given)) {
    throw invalid("replica", value, 'must be one URL, such as "http://10.0.0.1:7100"');
  }
  return new URL(given).href.replace(/\/+$/, "");
}

module.exports = { MAX_NAME, MAX_CLIENT, MAX_VALUE, invalid, text, count, milliseconds, knownOptions, bearer, address };
