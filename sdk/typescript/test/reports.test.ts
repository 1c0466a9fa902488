// What a configuration tells the cluster, and when its report ends.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { test } from 'node:test';
import { z } from 'zod';
import { command, open, until } from './support.js';

const endings = [
  { name: 'exit', statement: 'process.exit(0)', code: 0 },
  { name: 'exception', statement: 'throw new Error()', code: 1 },
];

for (const { name, statement, code } of endings) {
  test(`an ${name} withdraws the report`, async (t) => {
    const source = `import { Client } from ${JSON.stringify(new URL('../src/index.js', import.meta.url).href)};
      await new Client().config('${name}/', undefined, { report: 'leaving' });
      process.stdin.on('data', () => { ${statement}; });`;
    const env = { ...process.env, NODE_EXTRA_CA_CERTS: undefined };
    const child = spawn(process.execPath, ['--input-type=module', '-e', source], { env, stdio: ['pipe', 'ignore', 'ignore'] });
    t.after(() => child.kill());
    const isReported = async () => (await command('readers', `${name}/`)).includes('leaving');
    await until(isReported);
    child.stdin.write('\n');
    assert.deepEqual(await once(child, 'exit'), [code, null]);
    assert.equal(await isReported(), false);
  });
}

test('the reason names no keys', async () => {
  await using client = open({ onError: () => undefined });
  await client.put('reason/public/port', '1');
  const model = z.record(z.string(), z.record(z.string(), z.int()));
  await client.config('reason/', (values) => model.parse(values), { nested: true, report: 'web' });
  await client.put('reason/limits/merger', 'x');
  await until(async () => (await command('readers', 'reason/public/')).includes('ZodError'));
  assert.doesNotMatch(await command('readers', 'reason/public/'), /merger/);
});
