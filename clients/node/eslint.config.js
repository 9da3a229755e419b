import js from "@eslint/js";
import globals from "globals";

/** Fake timers replace these, so the sources use clock.cjs and timer.cjs. */
const faked = ["setTimeout", "setInterval", "setImmediate", "queueMicrotask", "performance"];

export default [
  js.configs.recommended,
  { languageOptions: { globals: globals.nodeBuiltin } },
  { files: ["src/**/*.cjs"], rules: { "no-restricted-globals": ["error", ...faked] } },
];
