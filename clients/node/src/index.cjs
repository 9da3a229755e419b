// The entry point for require. The sources are CommonJS, since Jest by default loads nothing else.

"use strict";

const { Client } = require("./client.cjs");
const {
  ClosedError,
  DeniedError,
  HeldError,
  InvalidError,
  LostError,
  QuorumlockError,
  RefusedError,
  UnavailableError,
} = require("./errors.cjs");

module.exports = { Client, ClosedError, DeniedError, HeldError, InvalidError, LostError, QuorumlockError, RefusedError, UnavailableError };
