// For scripts/lint-js.sh. Paths are relative to the repository's root.

import js from "@eslint/js";
import globals from "globals";

const CONSOLE = "crates/inspect/console";

export default [
  { ignores: [`${CONSOLE}/vendor`] },
  js.configs.recommended,
  { rules: { eqeqeq: "error", "prefer-const": ["error", { destructuring: "all" }], "max-lines-per-function": ["error", 70] } },
  { files: [`${CONSOLE}/*.js`], languageOptions: { globals: { ...globals.browser, Diff: "readonly", jsyaml: "readonly", Prism: "readonly" } } },
  // Tests pass functions to the browser.
  { files: ["conformance/**/*.js"], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
