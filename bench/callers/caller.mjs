// One caller of the job "thin". It answers each order on standard input with one line, as child.go expects.
import { createInterface } from "node:readline";

import { Client } from "../../clients/node/src/index.js";

const client = new Client(process.argv.slice(2).map((address) => `http://${address}`));

async function pairs(names, ms) {
  const cpu = process.cpuUsage();
  const began = performance.now();
  let count = 0;
  let took = 0;
  while (took < ms) {
    await client.lock(names[count++ % names.length], { timeout: 5000 }, async () => {});
    took = performance.now() - began;
  }
  const { user, system } = process.cpuUsage(cpu);
  return { pairs_per_s: (1000 * count) / took, caller_cpu_us_per_pair: (user + system) / count };
}

for await (const line of createInterface({ input: process.stdin })) {
  const order = JSON.parse(line);
  console.log(JSON.stringify({ Text: `thin client, Node ${process.versions.node}`, Values: await pairs(order.Names, order.For / 1e6) }));
}
await client.close();
