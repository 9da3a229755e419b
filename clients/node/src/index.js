// The entry point for import. It shares its classes with require, so that instanceof works across both.

export {
  Client,
  ClosedError,
  DeniedError,
  HeldError,
  InvalidError,
  LostError,
  QuorumlockError,
  RefusedError,
  UnavailableError,
} from "./index.cjs";
