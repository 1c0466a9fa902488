import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { ConcordError, ConditionFailedError, PositionLostError } from '../src/index.js';
import { Transport } from '../src/transport.js';
import { command, open, until } from './support.js';

const client = open({ onError: () => undefined });
after(() => client.close());

test('keys and values stay exact', async () => {
  for (const key of ['..', 'a/../b', '//', 'a b+c%2F?#&=;', 'ü\u2028\n\0', Buffer.of(255)]) {
    using watch = await client.watch({ key });
    for (const value of ['', '"quoted"', Buffer.of(0, 200, 255), '\ufeffä\r\n\u2028']) {
      await client.put(key, value);
      const { results } = await client.txn({ if: [{ key, value }], then: [{ put: key, value }, { get: key }] });
      await watch.next();
      for (const entry of [await client.get(key), (await watch.next()).value?.changes[0], results[1]?.entries[0]]) {
        assert.deepEqual([entry?.keyBytes, entry?.value], [Buffer.from(key), Buffer.from(value)]);
      }
    }
    assert.deepEqual([await client.delete(key), await client.delete(key), await client.get(key)], [true, false, undefined]);
  }
});

test('conditions', async ({ name: key }) => {
  const revision = await client.put(key, '1', { ifRevision: 0 });
  await assert.rejects(client.put(key, '2', { ifRevision: 0 }), ConditionFailedError);
  await assert.rejects(client.delete(key, { ifRevision: revision + 1 }), ConditionFailedError);
  assert.equal((await client.txn({ if: [{ key, exists: false }], then: [{ delete: key }] })).succeeded, false);
  assert.equal((await client.txn({ if: [{ key, modRevision: 0 }], else: [{ deletePrefix: key }] })).results[0]?.deleted, 1);
});

test('invalid input', async ({ name }) => {
  await assert.rejects(client.put(name, '\ud800'), TypeError);
  await assert.rejects(client.put(name, '', { ifRevision: undefined }), TypeError);
  for (const field of ['exists', 'value', 'modRevision', 'createRevision']) {
    await assert.rejects(client.txn({ if: [{ key: name, version: 0, [field]: undefined }], then: [{ put: name, value: '' }] }), TypeError);
  }
  await assert.rejects(client.put(name, '', { ttl: 5 } as object), /unknown option ttl/);
  await assert.rejects(client.deletePrefix(''), ConcordError);
  await assert.rejects(client.register('large', { address: 'x'.repeat(8 << 20), port: 80 }), { reason: 'REQUEST_TOO_LARGE' });
});

test('pages have one revision', async ({ name }) => {
  const keys = Array.from({ length: 1200 }, (_, i) => `${name}/${1000 + i} &`);
  await Promise.all(keys.map((key) => client.put(key, 'ä'.repeat(1000))));
  using watch = await client.watch({ prefix: name, initial: true });
  assert.deepEqual((await watch.next()).value?.changes.map(({ key }) => key), keys);
  const found = [];
  for await (const { key } of client.scan(name)) {
    if (found.push(key) === 1) assert.equal(await client.deletePrefix(name), keys.length);
  }
  assert.deepEqual(found, keys);
});

test('concurrent updates', async ({ name }) => {
  await Promise.all(Array.from({ length: 20 }, () => client.update(name, (old) => String(Number(old?.text ?? 0) + 1))));
  assert.equal((await client.get(name))?.json(), 20);
});

test('an update keeps the expiry time', async (t) => {
  await client.put(t.name, '', { ttlMs: 3_600_000 });
  const call = t.mock.method(Transport.prototype, 'call');
  for (let i = 0; i < 2; i++) await client.update(t.name, () => sleep(20, 'changed'));
  const puts = call.mock.calls.map((c) => c.arguments[0]).filter((request) => request.method === 'PUT');
  const [first, second] = puts.map((request) => request.query);
  assert(first?.expires);
  assert.equal(second?.expires, first.expires);
  assert(parseInt(String(first.ttl)) < 3_600_000, 'the TTL for older clusters must exclude the duration of the update');
});

test('watch positions', async ({ name: key }) => {
  const stop = new AbortController();
  const watch = await client.watch({ key, signal: stop.signal });
  await client.put(key, '1');
  const position = (await watch.next()).value?.position;
  setImmediate(() => stop.abort());
  await assert.rejects(watch.next(), { name: 'AbortError' });
  await client.delete(key);
  using resumed = await client.watch({ key, after: position });
  assert((await resumed.next()).value?.changes[0]?.deleted);
  await command('compact', String(await client.put(key, '2')));
  for (const after of [position, '1@1234']) {
    await assert.rejects(client.watch({ key, after }), PositionLostError);
    using reset = await client.watch({ key, after, initial: true });
    assert((await reset.next()).value?.reset);
  }
});

test('config keeps the last valid value', async () => {
  await assert.rejects(client.config('config/', ({ port = 'none' }) => BigInt(port)), SyntaxError);
  const config = await client.config('config/', ({ port = '80' }) => BigInt(port));
  await client.put('config/port', 'eighty');
  await until(() => config.error);
  const seen = [];
  for await (const port of config) {
    if (seen.push([port, config.error?.name]) === 1) await client.put('config/port', '81');
    else setImmediate(() => config.close());
  }
  assert.deepEqual(seen, [[80n, 'SyntaxError'], [81n, undefined]]);
});
