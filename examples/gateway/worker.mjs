// Adds to a ledger until its standard input ends: node worker.mjs LEDGER URL...

import { appendFile, readFile } from "node:fs/promises";
import { argv, stderr, stdin, stdout } from "node:process";
import { Client, HeldError, LostError, UnavailableError } from "quorumlock";

const [ledger, ...replicas] = argv.slice(2);
stdin.resume();

let number = 1;
const client = new Client(replicas, { name: "worker.mjs" });
while (!stdin.readableEnded) {
  try {
    await client.lock("ledger", { timeout: 5000 }, async ({ token, check }) => {
      const entries = (await readFile(ledger, "utf8")).trimEnd().split("\n");
      const balance = parseInt(entries.at(-1));
      check();
      await appendFile(ledger, `${balance + 1} ${token} node ${number}\n`);
      stdout.write(`${number}\n`);
      number++; // here, since lock() can reject with LostError after the write
    });
  } catch (error) {
    if (!(error instanceof LostError || error instanceof HeldError || error instanceof UnavailableError)) throw error;
    stderr.write(`node: ${error.message}\n`); // an entry that was not written keeps its number for the next try
  }
}
await client.close();
