// Node's own modules. A bundle in ESM format has no require for them.

"use strict";

const { Buffer } = process.getBuiltinModule("node:buffer");
const dns = process.getBuiltinModule("node:dns");
const http = process.getBuiltinModule("node:http");
const https = process.getBuiltinModule("node:https");
const os = process.getBuiltinModule("node:os");
const tls = process.getBuiltinModule("node:tls");
const util = process.getBuiltinModule("node:util");
const { MessageChannel } = process.getBuiltinModule("node:worker_threads");

module.exports = { Buffer, dns, http, https, MessageChannel, os, tls, util };
