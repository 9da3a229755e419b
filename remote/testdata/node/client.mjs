// Uses the lock service over gRPC-Web, gRPC and JSON. The arguments are the contract, and the URLs of servers.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createFileRegistry, fromBinary } from "@bufbuild/protobuf";
import { FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createConnectTransport, createGrpcTransport, createGrpcWebTransport } from "@connectrpc/connect-node";

const contract = createFileRegistry(fromBinary(FileDescriptorSetSchema, readFileSync(process.argv[2])));
const service = contract.getService("quorumlock.v1.LockService");
const clients = process.argv.slice(3).flatMap((baseUrl) => [
  createGrpcWebTransport({ baseUrl, httpVersion: "1.1" }),
  createGrpcTransport({ baseUrl }),
  createConnectTransport({ baseUrl, httpVersion: "1.1", useBinaryFormat: false }),
]).map((transport) => createClient(service, transport));
let turn = 0;
const any = () => clients[turn++ % clients.length];

const { sessionId } = await any().openSession({ client: "client.mjs", ttlMs: 300000, numbered: true });
const { sessionId: other } = await any().openSession({ client: "other", ttlMs: 300000, numbered: true });
const name = "node/a";
for (let i = 0; i < clients.length; i++) {
  const number = BigInt(i + 1);
  const grant = await any().acquire({ sessionId, name, number, waitMs: 120000 });
  assert(grant.granted);
  const refused = await any().acquire({ sessionId: other, name, number });
  assert.equal(refused.holder, "client.mjs");
  const { lock } = await any().describe({ name });
  assert.equal(lock.holders[0].token, grant.token);
  await any().release({ sessionId, name, number, token: grant.token });
  await assert.rejects(any().release({ sessionId, name, number, token: grant.token }), (err) => {
    assert.equal(ConnectError.from(err).code, Code.FailedPrecondition);
    const [failure] = ConnectError.from(err).findDetails(contract.getMessage("quorumlock.v1.Failure"));
    assert.equal(failure.reason, 3);
    return true;
  });
  for await (const event of any().watch({ prefix: "node/" })) {
    if (event.kind === 2) break;
  }
}
await any().closeSession({ sessionId });
await assert.rejects(any().keepAlive({ sessionId }), (err) => ConnectError.from(err).code === Code.NotFound);
console.log("all is well");
process.exit(0);
