// index.d.ts says what each error means. Names are spelled out, since a minifier renames classes.

export class QuorumlockError extends Error {
  name = "QuorumlockError";
  reason = "";
}

export class InvalidError extends QuorumlockError {
  name = "InvalidError";
  reason = "INVALID";
}

export class HeldError extends QuorumlockError {
  name = "HeldError";
  holder = "";
  waiters = 0;
}

export class LostError extends QuorumlockError {
  name = "LostError";
}

export class UnavailableError extends QuorumlockError {
  name = "UnavailableError";
}

export class DeniedError extends QuorumlockError {
  name = "DeniedError";
}

export class RefusedError extends QuorumlockError {
  name = "RefusedError";
  retryAfter = 0;
}

export class ClosedError extends QuorumlockError {
  name = "ClosedError";
}
