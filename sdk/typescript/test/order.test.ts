import assert from 'node:assert/strict';
import dns from 'node:dns/promises';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { test } from 'node:test';
import { Members } from '../src/members.js';
import { resolve, type ConnectionOptions } from '../src/settings.js';

const endpoints = ['127.0.0.1:1', '127.0.0.2:1', '127.0.0.3:1'];
const all = '123 132 213 231 312 321';

/** Returns the orders that many clients choose, as the last digits of the addresses. */
async function orders(options: ConnectionOptions): Promise<string> {
  const seen = new Set<string>();
  for (let i = 0; i < 120; i++) {
    const members = new Members(resolve(options));
    const before = members.known;
    const chosen = await members.bestFirst(performance.now() + 5000, new AbortController().signal);
    if (before.length > 0) assert.deepEqual(chosen, before, 'a refresh has changed the order');
    seen.add(chosen.map(({ address }) => address.at(-1)).join(''));
  }
  return [...seen].sort().join(' ');
}

test('order of the option', async () => {
  assert.equal(await orders({ endpoints }), '123');
  assert.equal(await orders({ endpoints, endpointOrder: 'random' }), all);
  assert.equal(await orders({ endpoints, endpointOrder: 'prefer-first' }), '123 132');
  assert.throws(() => resolve({ endpoints, endpointOrder: 'nearest' as never }), /nearest/);
});

test('order of a profile', async (t) => {
  const directory = mkdtempSync(`${tmpdir()}/concord`);
  t.after(() => rmSync(directory, { recursive: true }));
  const profile = `${directory}/prod.json`;
  writeFileSync(profile, JSON.stringify({ version: 1, endpoints, endpoint_order: 'random' }), { mode: 0o600 });
  assert.equal(await orders({ profile }), all);
  assert.equal(await orders({ profile, endpoints }), '123');
});

test('order of the addresses of a name', async (t) => {
  const found = ['127.0.0.1', '::3', '127.0.0.2'].map((address) => ({ address }));
  const lookup = t.mock.method(dns, 'lookup', () => Promise.resolve(found));
  syncBuiltinESMExports();
  t.after(() => {
    lookup.mock.restore();
    syncBuiltinESMExports();
  });
  assert.equal(await orders({ endpoints: 'members.invalid:1' }), '123 213');
  assert.equal(await orders({ endpoints: 'members.invalid:1', endpointOrder: 'fixed' }), '132');
});
