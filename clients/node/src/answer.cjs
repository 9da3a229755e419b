// What a response means: an answer, a refusal, or the failure of an attempt.

"use strict";

const { findDetail } = require("./detail.cjs");
const { DeniedError, InvalidError, RefusedError, UnavailableError } = require("./errors.cjs");
const { Failure } = require("./failure.cjs");

/** @import { Response } from "./exchange.cjs" */
/** @import { Json } from "./transport.cjs" */

const REFUSALS = ["failed_precondition", "not_found", "resource_exhausted"];

/** @type {(value: unknown) => value is string} */
const isString = (value) => typeof value === "string";
/** @type {(value: unknown) => boolean} */
const isUint64 = (value) => isString(value) && /^\d{1,20}$/.test(value);
/** @type {(value: unknown) => boolean} */
const isLease = (value) => typeof value === "number" && value >= 0 && value < 2 ** 32;
/** @type {(list: unknown, test: (item: Json | null) => boolean) => boolean} */
const isListOf = (list, test) => Array.isArray(list) && list.every(test);
/** @type {(claim: Json | null) => boolean} */
const isClaim = (claim) => isUint64(claim?.token) && isString(claim?.mode);
/** The answer has no fields yet, but a later server may add some. */
const isAny = () => true;

/**
 * Tells each method's answer from the JSON of another service. Replicas also send the fields that have their default value.
 * @type {Record<string, (body: Json) => boolean>}
 */
const IS_ANSWER = {
  OpenSession: (body) => isString(body.session_id) && isLease(body.lease_ms) && body.numbered === true,
  KeepAlive: (body) => isLease(body.lease_ms) && isListOf(body.lost ?? [], (lost) => isString(lost?.name) && isUint64(lost?.number)),
  Acquire: (body) => body.granted === false || (body.granted === true && isUint64(body.token) && isLease(body.lease_ms)),
  Describe: ({ lock }) => isListOf(lock?.holders, isClaim) && isListOf(lock.waiters, isClaim),
  ClaimTick: (body) => typeof body.claimed === "boolean",
  Release: isAny,
  CloseSession: isAny,
};

/** @param {string} method */
const hasEmptyAnswer = (method) => IS_ANSWER[method] === isAny;

/**
 * Returns the body of an answer, or the reason of an expected refusal.
 * @param {string} method @param {Response} response @param {string[]} expect @param {boolean} verified the address is known as a lock service
 * @returns {{body: Json, reason: string}}
 */
function decode(method, response, expect, verified) {
  const { status, text: raw } = response;
  const body = parseObject(raw);
  if (status === 200) {
    if (body && IS_ANSWER[method](body)) return { body, reason: "" };
    // A proxy may have replaced the answer of a replica, so the call counts as delivered.
    throw new Failure(`HTTP 200: ${excerpt(raw)} is no answer of the lock service`, UnavailableError, true);
  }
  const message = isString(body?.message) ? body.message : excerpt(raw);
  const detail = findDetail(body?.details);
  // A request that cannot be decoded has no details, but other services have the same code.
  const reason = body?.code === "invalid_argument" && (verified || detail) ? "INVALID" : (detail?.reason ?? "");
  if (expect.includes(reason)) return { body: {}, reason };
  if (reason === "INVALID") throw new InvalidError(message);
  if (reason === "DENIED") throw Object.assign(new DeniedError(message), { reason });
  if (status === 401 || status === 403) throw new Failure(`HTTP ${status}: ${message}`, DeniedError);
  if (detail && REFUSALS.includes(body?.code) && reason !== "BUSY") throw Object.assign(new RefusedError(message), detail);
  const transient = detail || status >= 500 || [408, 429, 499].includes(status);
  throw new Failure(`HTTP ${status}: ${message}`, transient ? undefined : UnavailableError);
}

/** @param {string} raw */
const excerpt = (raw) => raw.slice(0, 200).trim().replace(/\s+/g, " ");

/** @param {string} raw @returns {Json | undefined} */
function parseObject(raw) {
  try {
    return raw.trimStart().startsWith("{") ? JSON.parse(raw) : undefined;
  } catch {
    return undefined;
  }
}

module.exports = { decode, hasEmptyAnswer };
