// Jest runs this with its default configuration. consumers.js provides the lock service.

/* global beforeEach, expect, jest, test */

"use strict";

const { holdUntilRenewal } = require("../faked.cjs");

beforeEach(() => jest.resetModules());

for (const [when, prepare] of [
  ["before the import", () => jest.useFakeTimers()],
  ["after the import", () => [jest.useRealTimers(), require("quorumlock"), jest.useFakeTimers()]],
  ["of the legacy kind", () => jest.useFakeTimers({ legacyFakeTimers: true })],
]) {
  test(`fake timers ${when}`, async () => {
    prepare();
    const error = await holdUntilRenewal(process.env.LOCK_SERVICE, jest.advanceTimersByTime);
    expect(error).toBeInstanceOf(require("quorumlock").LostError);
    expect(error).toBeInstanceOf(Error);
    expect(error.message).toMatch(/no longer has the session/);
  }, 60_000);
}

test("faked ticks are left to the test", async () => {
  jest.useFakeTimers();
  const tick = jest.fn();
  process.nextTick(tick);
  const client = new (require("quorumlock").Client)(process.env.LOCK_SERVICE);
  await client.lock("a", () => {});
  await client.close();
  expect(tick).not.toHaveBeenCalled();
}, 60_000);

test("arguments from Jest's realm", async () => {
  const client = new (require("quorumlock").Client)([process.env.LOCK_SERVICE]);
  expect(await client.claimTime("job", new Date(0))).toBe(true);
  expect(await client.lock("a", { signal: new AbortController().signal }, ({ slots }) => slots)).toStrictEqual([]);
  await client.close();
}, 60_000);
