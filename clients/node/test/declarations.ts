// tsc fails here if the sources differ from what index.d.cts declares.

import * as sources from "../src/index.js";

sources satisfies typeof import("../index.js");
