// A parser of HTTP/1.1 responses (RFC 9112).

"use strict";

const { Buffer } = require("./builtins.cjs");

const MAX_LINE = 64 << 10;
/** Above the largest answer of Describe, which is 4 MiB as protobuf. */
const MAX_RESPONSE = 64 << 20;
const LF = 10;

/** @param {string} what @param {string} line */
const malformed = (what, line) => new Error(`malformed HTTP ${what} ${JSON.stringify(line.slice(0, 80))}`);

/** One response, as it arrives. */
class Response {
  status = 0;
  /** The connection may carry another request. */
  reusable = false;
  /** @type {"status" | "header" | "body" | "chunk size" | "chunk" | "chunk end" | "trailer" | "done"} */
  #state = "status";
  #line = "";
  #chunked = false;
  /** Bytes left of the body or the chunk. A body without a length ends with the connection. */
  #left = Infinity;
  #received = 0;
  /** @type {Buffer[]} */
  #parts = [];

  /** Returns whether the response is complete, and keeps no reference to the data. @param {Buffer} data */
  push(data) {
    if ((this.#received += data.length) > MAX_RESPONSE) throw new Error(`the response exceeds ${MAX_RESPONSE} bytes`);
    let at = 0;
    while (at < data.length && this.#state !== "done") {
      at = this.#state === "body" || this.#state === "chunk" ? this.#readBytes(data, at) : this.#readLine(data, at);
    }
    if (at < data.length) this.reusable = false; // the rest would pass for the next response
    return this.#state === "done";
  }

  /** Whether the end of the connection completes the response. */
  get endsAtClose() {
    return this.#state === "body" && this.#left === Infinity;
  }

  text() {
    return (this.#parts.length === 1 ? this.#parts[0] : Buffer.concat(this.#parts)).toString();
  }

  /** @param {Buffer} data @param {number} at */
  #readBytes(data, at) {
    const end = Math.min(at + this.#left, data.length);
    this.#parts.push(Buffer.from(data.subarray(at, end)));
    this.#left -= end - at;
    if (this.#left === 0) this.#state = this.#chunked ? "chunk end" : "done";
    return end;
  }

  /** @param {Buffer} data @param {number} at */
  #readLine(data, at) {
    const end = data.indexOf(LF, at);
    const line = this.#line + data.toString("latin1", at, end < 0 ? data.length : end);
    if (line.length > MAX_LINE) throw new Error(`a line of the response exceeds ${MAX_LINE} bytes`);
    this.#line = end < 0 ? line : "";
    if (end < 0) return data.length;
    this.#parse(line.trimEnd());
    return end + 1;
  }

  /** @param {string} line */
  #parse(line) {
    switch (this.#state) {
      case "status":
        if (!/^HTTP\/1\.[01] [1-9]\d\d(?: |$)/.test(line)) throw malformed("status line", line);
        this.status = Number(line.slice(9, 12));
        this.reusable = line.startsWith("HTTP/1.1");
        this.#state = "header";
        return;
      case "header":
        return line ? this.#header(line) : this.#beginBody();
      case "chunk size":
        if (!/^[0-9a-f]{1,8}(?:$|[ \t]*;)/i.test(line)) throw malformed("chunk size", line);
        this.#left = parseInt(line, 16);
        this.#state = this.#left ? "chunk" : "trailer";
        return;
      case "chunk end":
        if (line) throw malformed("end of a chunk", line);
        this.#state = "chunk size";
        return;
      case "trailer":
        if (!line) this.#state = "done";
    }
  }

  /** @param {string} line */
  #header(line) {
    const colon = line.indexOf(":");
    if (colon < 1) throw malformed("header", line);
    const value = line.slice(colon + 1).trimStart();
    switch (line.slice(0, colon).toLowerCase()) {
      case "content-length":
        if (!/^\d{1,15}$/.test(value) || (this.#left !== Infinity && this.#left !== Number(value))) throw malformed("header", line);
        this.#left = Number(value);
        return;
      case "transfer-encoding":
        if (value.toLowerCase() !== "chunked") throw malformed("header", line);
        this.#chunked = true;
        return;
      case "connection":
        if (/\bclose\b/i.test(value)) this.reusable = false;
    }
  }

  #beginBody() {
    if (this.status < 200) [this.#state, this.#chunked, this.#left] = ["status", false, Infinity];
    else if (this.status === 204 || this.status === 304) this.#state = "done";
    else if (this.#chunked) this.#state = "chunk size";
    else this.#state = this.#left ? "body" : "done";
  }
}

exports.Response = Response;
