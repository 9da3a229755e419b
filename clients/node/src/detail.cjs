// The detail of an error: the message Failure of lock.proto.

"use strict";

const { Buffer } = require("./builtins.cjs");

/** By their numbers in lock.proto. */
const REASONS = [
  "",
  "INVALID",
  "SESSION",
  "NOT_HELD",
  "MODE",
  "QUEUE_FULL",
  "QUOTA",
  "BUSY",
  "NO_QUORUM",
  "CLOSED",
  "DENIED",
  "TICK_AHEAD",
  "JOBS",
  "CLAIM_ENDED",
];
const [VARINT, I64, LEN, I32] = [0, 1, 2, 5];

/**
 * Returns the lock service's detail of a Connect error. It decodes `value`, since Connect forbids clients to depend on `debug`.
 * @param {unknown} details
 */
function findDetail(details) {
  const value = Array.isArray(details) ? details.find((detail) => detail?.type === "quorumlock.v1.Failure")?.value : undefined;
  const fields = typeof value === "string" ? varintFields(Buffer.from(value, "base64")) : undefined;
  return fields && { reason: REASONS[fields.get(1) ?? 0] ?? "", retryAfter: fields.get(2) ?? 0 };
}

/**
 * Returns the varint fields of a protobuf message by number, or nothing if it is malformed. It skips all other fields.
 * @param {Uint8Array} bytes
 */
function varintFields(bytes) {
  let at = 0;
  const varint = () => {
    for (let value = 0, scale = 1; ; scale *= 128) {
      const byte = bytes[at++] ?? 0;
      value += (byte & 127) * scale;
      if (byte < 128) return value;
    }
  };
  /** @type {Map<number, number>} */
  const fields = new Map();
  while (at < bytes.length) {
    const tag = varint();
    const type = tag % 8;
    if (type === VARINT) fields.set(Math.floor(tag / 8), varint());
    else if (type === LEN) at = varint() + at;
    else if (type === I64) at += 8;
    else if (type === I32) at += 4;
    else return undefined;
  }
  return at === bytes.length ? fields : undefined;
}

module.exports = { findDetail };
