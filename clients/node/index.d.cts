/// <reference types="node" />
import type { ConnectionOptions } from "node:tls";

/** All times are in milliseconds. */
export interface ClientOptions {
  /** What others see of a holder. Default: hostname/pid. */
  name?: string | undefined;
  /**
   * The time within which the locks of a crashed process are free. Default: that of the replicas.
   * Instances (Options.Discover) limit both, normally to 10 s.
   */
  ttl?: number | undefined;
  /** A function is called for each request, and must return at once. */
  bearerToken?: string | (() => string) | undefined;
  /** Such as `ca`, `cert` and `key`. */
  tls?: ConnectionOptions | undefined;
}

export interface LockOptions {
  /** For how many milliseconds to wait before HeldError. 0 only tries. Default: no limit. */
  timeout?: number | undefined;
  /** Ends the wait with the signal's reason. It has no effect once the lock is granted. */
  signal?: AbortSignal | undefined;
  shared?: boolean | undefined;
  /** Makes it a counted lock with so many permits. */
  limit?: number | undefined;
  /** How many of them to take. Default: 1. */
  permits?: number | undefined;
  /** For how many milliseconds nobody is granted the lock after a loss. */
  lockDelay?: number | undefined;
  /** A text that `describe` shows. */
  value?: string | undefined;
}

/** A granted lock. */
export interface Hold {
  readonly name: string;
  /** The fencing token. Pass it to your store with each write. */
  readonly token: bigint;
  /** The permits of a counted lock, from 0. */
  readonly slots: readonly number[];
  /** Aborts with a LostError once the lock is lost or released. A blocked event loop delays that. */
  readonly signal: AbortSignal;
  /** Throws LostError once the lock is lost or released. It reads the clock, and sends nothing. */
  readonly check: () => void;
}

/** The state of a name. The next waiter is first. Claims that do not fit into an answer are only counted. */
export interface Lock {
  name: string;
  limit: number;
  holders: Claim[];
  waiters: Claim[];
  omittedHolders: number;
  omittedWaiters: number;
}

/** A hold or a wait. The token of a wait is 0. */
export interface Claim {
  client: string;
  token: bigint;
  mode: "exclusive" | "shared" | "counted";
  slots: number[];
  value: string;
  since: Date;
}

/** A client of one cluster, for all tasks of a process. It connects on first use. */
export class Client {
  /** @param replicas The URLs of the lock service: all of them, or that of a balancer. */
  constructor(replicas: readonly string[] | string, options?: ClientOptions);
  /**
   * Waits for a lock in arrival order, runs `work`, releases the lock, and returns the result.
   * It throws LostError if the lock was lost meanwhile, with any error of `work` as the cause. Locks are not reentrant.
   * It throws InvalidError if `work` is or returns a generator, whose body would run after the release.
   */
  lock<T>(name: string, options: LockOptions, work: (hold: Hold) => T | Promise<T>): Promise<T>;
  lock<T>(name: string, work: (hold: Hold) => T | Promise<T>): Promise<T>;
  /** Returns who holds a lock and who waits for it. */
  describe(name: string): Promise<Lock>;
  /**
   * Returns true to one caller in the cluster for each run of a job. Pass the scheduled time, never the current one.
   * After UnavailableError the run may be claimed with nobody to do it.
   */
  claimTime(job: string, planned: Date): Promise<boolean>;
  /** Ends waits and holds, and waits up to 3.5 s for running work. Its locks are lost at once, and freed when it returns or they expire. */
  close(): Promise<void>;
}

/** The base of all errors. */
export class QuorumlockError extends Error {
  /** That of the lock service, such as "MODE", or empty. */
  reason: string;
}
/** An argument breaks a rule. */
export class InvalidError extends QuorumlockError {}
/** The lock was not granted within the timeout. */
export class HeldError extends QuorumlockError {
  /** A client that has it. */
  holder: string;
  waiters: number;
}
/** The lock may have another holder. */
export class LostError extends QuorumlockError {}
/** No replica served the call in time. */
export class UnavailableError extends QuorumlockError {}
/** The credentials were refused, or do not allow the call. */
export class DeniedError extends QuorumlockError {}
/** The cluster refused the call, for the cause in `reason`. */
export class RefusedError extends QuorumlockError {
  /** In milliseconds, and 0 if unknown. */
  retryAfter: number;
}
/** The client was closed. */
export class ClosedError extends QuorumlockError {}
