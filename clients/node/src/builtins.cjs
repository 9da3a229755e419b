// Node's own modules. A bundle in ESM format has no require for them, and Node before 20.16 has no getBuiltinModule.

"use strict";

const { Buffer } = process.getBuiltinModule?.("node:buffer") ?? require("node:buffer");
const dns = process.getBuiltinModule?.("node:dns") ?? require("node:dns");
const net = process.getBuiltinModule?.("node:net") ?? require("node:net");
const os = process.getBuiltinModule?.("node:os") ?? require("node:os");
const tls = process.getBuiltinModule?.("node:tls") ?? require("node:tls");
const util = process.getBuiltinModule?.("node:util") ?? require("node:util");
const { MessageChannel } = process.getBuiltinModule?.("node:worker_threads") ?? require("node:worker_threads");

module.exports = { Buffer, dns, MessageChannel, net, os, tls, util };
