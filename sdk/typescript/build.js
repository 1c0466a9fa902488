// Compiles the library as ES modules and as CommonJS: node build.js [DIRECTORY]

import { execFileSync, execSync } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { argv, execPath } from 'node:process';

const out = argv[2] ?? 'dist';
const tsc = 'node_modules/typescript/bin/tsc';

// npm installs no development dependencies for a package in a local directory.
if (!existsSync(tsc)) execSync('npm ci --prefix . --include=dev --ignore-scripts --no-global --no-dry-run', { stdio: [0, 2, 2] });

const commonJS = ['--module', 'commonjs', '--esModuleInterop', '--verbatimModuleSyntax', 'false', '--noCheck'];
for (const flags of [[out], [`${out}/cjs`, ...commonJS]]) {
  execFileSync(execPath, [tsc, '-p', 'tsconfig.build.json', '--outDir', ...flags], { stdio: 'inherit' });
}
writeFileSync(`${out}/cjs/package.json`, '{ "type": "commonjs" }\n');
