// The paths are relative to the root of the repository, where 'npm run check' runs ESLint.

import js from '@eslint/js';
import globals from 'globals';

export default [
  { ignores: ['internal/server/console/ui/lib'] },
  js.configs.recommended,
  {
    rules: {
      eqeqeq: 'error',
      'prefer-const': 'error',
      'no-var': 'error',
      'max-len': ['error', 140],
      'max-lines': ['error', 600],
      'no-restricted-properties': ['error', { property: 'innerHTML', message: 'Data must remain text.' }],
    },
  },
  {
    files: ['internal/server/console/ui/**'],
    languageOptions: { globals: globals.browser },
    rules: { 'max-lines-per-function': ['error', 70] },
  },
  // The tests also contain functions that run in the page.
  { files: ['test/browser/**', 'tools/console/**'], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
