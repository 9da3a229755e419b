// index.d.cts says what each error means. Names are spelled out, since a minifier renames classes.

"use strict";

class QuorumlockError extends Error {
  name = "QuorumlockError";
  reason = "";
}

class InvalidError extends QuorumlockError {
  name = "InvalidError";
  reason = "INVALID";
}

class HeldError extends QuorumlockError {
  name = "HeldError";
  holder = "";
  waiters = 0;
}

class LostError extends QuorumlockError {
  name = "LostError";
}

class UnavailableError extends QuorumlockError {
  name = "UnavailableError";
}

class DeniedError extends QuorumlockError {
  name = "DeniedError";
}

class RefusedError extends QuorumlockError {
  name = "RefusedError";
  retryAfter = 0;
}

class ClosedError extends QuorumlockError {
  name = "ClosedError";
}

exports.QuorumlockError = QuorumlockError;
exports.InvalidError = InvalidError;
exports.HeldError = HeldError;
exports.LostError = LostError;
exports.UnavailableError = UnavailableError;
exports.DeniedError = DeniedError;
exports.RefusedError = RefusedError;
exports.ClosedError = ClosedError;
