// Drives the Node client for the scenarios in thin_*_test.go. thin_driver_test.go defines the protocol.

import { readFileSync } from "node:fs";
import process from "node:process";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";

const { Client, LostError, QuorumlockError } = await import(pathToFileURL(process.argv[2]).href);

const LOOK_EVERY = 20;

const checks = new Map(); // by op, while the block runs and calls check()
const leaving = new Set();
let client, begin;

const now = () => Number(process.hrtime.bigint() - begin);
const tell = (Op, What, fields) => process.stdout.write(JSON.stringify({ Op, What, At: now(), ...fields }) + "\n");
const digits = (token) => (typeof token === "bigint" ? String(token) : `a ${typeof token}`);

function fault(error) {
  const Type = error instanceof QuorumlockError ? error.constructor.name : `untyped ${error?.name}`;
  return { Type, Text: error?.message, Reason: error?.reason, Holder: error?.holder, Waiters: error?.waiters };
}

// Returns the LostError of a check(), if there is one.
function lossOf(check) {
  try {
    check();
  } catch (error) {
    if (error instanceof LostError) return error;
    throw error;
  }
}

function look(op, check) {
  const At = now();
  const loss = lossOf(check);
  if (loss) tell(op, "lost", { Error: fault(loss) });
  else tell(op, "look", { At, Till: now() });
  return !loss;
}

const calls = {
  async lock({ Op, Name, Timeout, Shared, Limit, Permits, LockDelay, Value, Passive }) {
    const options = { shared: Shared, lockDelay: LockDelay, value: Value };
    if (Timeout >= 0) options.timeout = Timeout;
    if (Limit) options.limit = Limit;
    if (Permits) options.permits = Permits;
    return await client.lock(Name, options, async ({ token, slots, signal, check }) => {
      const aborted = () => tell(Op, "aborted", { Error: fault(signal.reason) });
      signal.addEventListener("abort", aborted);
      let alive = !Passive;
      if (alive) checks.set(Op, check);
      tell(Op, "grant", { Token: digits(token), Slots: slots });
      for (;;) {
        alive &&= look(Op, check);
        if (leaving.delete(Op)) break;
        await sleep(LOOK_EVERY);
      }
      checks.delete(Op);
      signal.removeEventListener("abort", aborted);
      return {};
    });
  },

  async describe({ Name }) {
    const claim = (c) => ({ Client: c.client, Token: digits(c.token), Mode: c.mode, Slots: c.slots, Value: c.value, Since: c.since });
    const { name, limit, holders, waiters } = await client.describe(Name);
    return { Lock: { Name: name, Limit: limit, Holders: holders.map(claim), Waiters: waiters.map(claim) } };
  },

  async claim({ Name, Planned }) {
    return { Claimed: await client.claimTime(Name, new Date(Planned * 1000)) };
  },

  async close() {
    await client.close();
  },

  // Stops the process. Once it continues, check() runs before any timer.
  async stop() {
    process.kill(process.pid, "SIGSTOP");
    return { Checked: checks.size, Passed: [...checks].filter(([, check]) => !lossOf(check)).map(([op]) => op) };
  },
};

function open({ Begin, Replicas, Name, TTL, Bearer, CA, Cert, Key }) {
  begin = BigInt(Begin);
  const options = { name: Name, ttl: TTL };
  if (Bearer) options.bearerToken = Bearer;
  if (CA) options.tls = { ca: readFileSync(CA), ...(Cert && { cert: readFileSync(Cert), key: readFileSync(Key) }) };
  client = new Client(Replicas, options);
}

for await (const line of createInterface({ input: process.stdin })) {
  const order = JSON.parse(line);
  if (!client) open(order);
  else if (order.Do === "leave") leaving.add(order.Op);
  else {
    calls[order.Do](order).then(
      (result) => tell(order.Op, "done", result),
      (error) => tell(order.Op, "done", { Error: fault(error) }),
    );
  }
}
process.exit(0); // the test is gone, and blocks may still be open
