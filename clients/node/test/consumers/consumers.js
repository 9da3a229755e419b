// The installed package under the tools of its users. .ci/node-consumers runs this, and names their node_modules in TOOLS.

import assert from "node:assert/strict";
import { copyFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { HANG_UP, HERE, NO_SESSION, node, NOT_GRANTED, serve } from "../service.js";

const tool = (path) => join(process.env.TOOLS, path);
const project = join(HERE, "..");

test("Jest, with its defaults", async (t) => {
  const { url, script, sent } = await serve(t);
  Object.assign(script, { Acquire: [HANG_UP], KeepAlive: Array(4).fill(NO_SESSION), ClaimTick: [{ claimed: true }] });
  await writeFile(join(project, "user.test.js"), 'require("./test/consumers/jest.cjs");\n');
  const env = { ...process.env, LOCK_SERVICE: url };
  await node(t, [tool("jest/bin/jest.js"), "--cacheDirectory=cache", "user.test.js"], { cwd: project, env });
  assert.equal(sent("KeepAlive").length, 4);
});

for (const [when, prelude] of [
  ["before", ""],
  ["after", 'require("./clock.cjs"); require("quorumlock");'],
]) {
  test(`sinon's fake timers, with their defaults, ${when} the import`, async (t) => {
    const { url, script } = await serve(t);
    Object.assign(script, { Acquire: [[503, "retry"], HANG_UP], KeepAlive: [NO_SESSION] });
    const program = `${prelude}
      const clock = require(process.argv[2]).install();
      require("./faked.cjs").holdUntilRenewal(process.argv[1], clock.tick).then((error) => console.log(error.message));`;
    assert.match(await node(t, ["-e", program, url, tool("@sinonjs/fake-timers")]), /no longer has the session/);
  });
}

test("tsc --module node16, from CommonJS and from an ES module", async (t) => {
  const files = ["usage.cts", "usage.mts", "both.mts"];
  for (const file of files.slice(0, 2)) await copyFile(join(HERE, "usage.ts"), join(project, file));
  const both = `
    import { Client } from "quorumlock";
    import * as cjs from "./usage.cjs";
    import * as esm from "./usage.mjs";
    const client = new Client(process.argv[2]);
    console.log(await cjs.pay(client), await esm.pay(client));`;
  await writeFile(join(project, "both.mts"), both);
  const options = [
    ..."--strict --skipLibCheck --module node16 --target es2022 --lib es2022 --types node --typeRoots".split(" "),
    tool("@types"),
  ];
  await node(t, [tool("typescript/bin/tsc"), ...options, ...files], { cwd: project }).catch((error) => assert.fail(error.stdout));
  const { url, script } = await serve(t);
  // Each module must recognize the other's HeldError.
  script.Acquire = ["one", "two"].map((holder) => ({ ...NOT_GRANTED, holder }));
  assert.equal(await node(t, ["both.mjs", url], { cwd: project }), "one two\n");
});
