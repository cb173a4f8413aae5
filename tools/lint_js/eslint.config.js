// tools/lint runs ESLint with this file from the top of the repository.
import js from '@eslint/js';
import globals from 'globals';

export default [
  js.configs.recommended,
  { files: ['src/**'], languageOptions: { globals: globals.browser } },
  { files: ['tools/**', 'docs/examples/**', 'docs/recipes/**'], languageOptions: { globals: globals.node } },
  { files: ['conformance/**'], languageOptions: { sourceType: 'commonjs', globals: globals.node } },
  // These tests also contain functions that run in the browser.
  { files: ['conformance/pages/**'], languageOptions: { globals: globals.browser } },
];
