// The cache of a configuration. The table of failures in test/programs/clients has the rules that
// all languages share.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createHash, randomInt } from 'node:crypto';
import {
  existsSync, lstatSync, mkdtempSync, readdirSync, readFileSync, renameSync, rmSync, statSync, symlinkSync, writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test, type TestContext } from 'node:test';
import { CacheFile, decode, encode } from '../src/cachefile.js';
import { AccessError, UnavailableError, type Client, type ClientOptions } from '../src/index.js';
import { command, open, relayed, until } from './support.js';

const sample = readFileSync(new URL('../../../testdata/format-1.cache', import.meta.url), 'utf8');

/** Returns a prefix with the port 1, and a cache that has this value. */
async function prepare(t: TestContext, options: ClientOptions = {}) {
  const directory = mkdtempSync(join(tmpdir(), 'cache-'));
  const clients: Client[] = [];
  t.after(async () => {
    await Promise.all(clients.map((client) => client.close())); // they can still write to the directory
    rmSync(directory, { recursive: true });
  });
  const prefix = `${t.name.replaceAll(' ', '-')}/`;
  const cache = join(directory, 'cache');
  const logs: string[] = [];
  const connect = (more: ClientOptions = {}) => {
    const client = open({ onError: ({ message }) => logs.push(message), onRecovery: (message) => logs.push(message), ...more });
    clients.push(client);
    return client;
  };
  /** Returns a relay that is down, and a client whose profile has it as the only endpoint. */
  const outage = async (changes: object = {}) => {
    const { relay, endpoint } = await relayed(t, []);
    relay.losesResponses = true;
    const direct = JSON.parse(readFileSync(join(process.env.CONCORD_PROFILE_DIR!, 'test.json'), 'utf8')) as object;
    const profile = join(directory, 'profile.json');
    writeFileSync(profile, JSON.stringify({ ...direct, endpoints: [endpoint], ...changes }), { mode: 0o600 });
    return { relay, offline: connect({ profile, timeoutMs: 1000 }) };
  };
  const client = connect();
  const save = async () => (await connect(options).config(prefix, undefined, { cache })).close();
  const saved = () => decode(readFileSync(cache, 'utf8'));
  const logged = (text: string) => logs.some((line) => line.includes(text));
  await client.put(`${prefix}port`, '1');
  await save();
  return { directory, prefix, cache, client, connect, outage, save, saved, logged };
}

test('the sample', async (t) => {
  const { cache, outage } = await prepare(t);
  assert.equal(encode(decode(sample)), sample);
  writeFileSync(cache, sample);
  const { offline } = await outage({ cluster_id: '5f3a9c0d12e47b68' });
  const config = await offline.config('shop/', undefined, { nested: true, cache });
  assert.deepEqual(config.value, { db: { port: 5432 }, greeting: 'grüezi\n' });
  assert.throws(() => decode(sample.replace('format 1', 'format 2')), /format "2"/);
});

// The libraries of the releases have written these files; see test/stored.
test('the caches of releases', async (t) => {
  const { cache, outage } = await prepare(t);
  const directory = new URL('../../../testdata/released/', import.meta.url);
  const names = readdirSync(directory);
  assert.notEqual(names.length, 0);
  for (const name of names) {
    const text = readFileSync(new URL(name, directory), 'utf8');
    writeFileSync(cache, text);
    const { offline } = await outage({ cluster_id: decode(text).cluster });
    const config = await offline.config('app/', undefined, { cache });
    assert.deepEqual(config.value, { greeting: 'Grüße ☃', port: '8080' }, name);
    await offline.close();
  }
});

test('random damage', () => {
  const [header, , body = ''] = sample.split('\n');
  for (let round = 0; round < 3000; round++) {
    const at = randomInt(body.length);
    const changed = body.slice(0, at) + '"{}[],:0n\n'.charAt(randomInt(12)) + body.slice(at + 1);
    if (changed !== body) assert.throws(() => decode(sample.replace(body, changed)), /damaged/, changed);
    try {
      // A correct checksum lets the damage reach the parser.
      const saved = decode([header, createHash('sha256').update(changed).digest('hex'), changed].join('\n'));
      assert.deepEqual(decode(encode(saved)), saved);
    } catch (error) {
      assert.match(String(error), /the file is damaged/, changed);
    }
  }
});

test('a worker starts in an outage', async (t) => {
  const { prefix, cache, client, outage, logged } = await prepare(t);
  assert.equal(statSync(cache).mode & 0o777, 0o600);
  await client.txn({ then: [{ delete: `${prefix}port` }, { put: `${prefix}host`, value: 'a' }] });
  await client.queue('cached-jobs').add('x');
  const { relay, offline } = await outage();
  const config = await offline.config(prefix, undefined, { cache });
  assert.deepEqual([config.value, config.fromCache], [{ port: '1' }, true]);
  assert(config.error instanceof UnavailableError);
  const job = offline.queue('cached-jobs').claim();
  await Promise.race([job, until(() => logged('cached-jobs'))]);
  relay.losesResponses = false;
  assert.equal((await job)?.text, 'x');
  await until(() => !config.fromCache);
  assert.deepEqual([config.value, config.error], [{ host: 'a' }, undefined]);
});

test('close waits for a write', async (t) => {
  const { prefix, cache, client, connect, saved } = await prepare(t);
  const config = await client.config(prefix, undefined, { cache });
  const changed = (async () => {
    for await (const { port } of config) if (port === '2') return client.close();
  })();
  const put = connect().put(`${prefix}port`, '2');
  await changed;
  assert.deepEqual(saved().settings, { port: '2' });
  await put;
});

test('a hung disk stops nothing', async (t) => {
  const { prefix, cache, client, saved, logged } = await prepare(t);
  const config = await client.config(prefix, undefined, { cache });
  let recover = (): void => undefined;
  const hang = new Promise<void>((resolve) => (recover = resolve));
  const write = t.mock.method(CacheFile.prototype, 'write', () => hang);
  for (const port of ['2', '3', '4']) {
    await client.put(`${prefix}port`, port);
    await until(() => config.value.port === port);
  }
  assert(logged('the disk does not respond'));
  assert.equal(write.mock.callCount(), 1, 'each attempt has left another thread waiting');
  write.mock.restore();
  recover();
  await until(() => logged('up to date again'));
  assert.deepEqual(saved().settings, { port: '4' });
});

test('a profile of another cluster', async (t) => {
  const { prefix, cache, outage, logged } = await prepare(t);
  const { offline } = await outage({ cluster_id: '1' });
  await assert.rejects(offline.config(prefix, undefined, { cache }), UnavailableError);
  assert(logged('belongs to the cluster'));
});

test('saved values must be valid', async (t) => {
  const { prefix, cache, client } = await prepare(t);
  await assert.rejects(client.config(prefix, ({ host = 'x' }) => BigInt(host), { cache }), SyntaxError);
});

test('a deleted last key restores the default', async (t) => {
  const { prefix, cache, client, saved } = await prepare(t);
  await client.delete(`${prefix}port`);
  const config = await client.config(prefix, undefined, { cache });
  assert.deepEqual([config.value, config.fromCache, saved().settings], [{}, false, {}]);
});

test('only newer values of another process remain', async (t) => {
  const { directory, prefix, cache, client, save, saved, logged } = await prepare(t);
  const higher = { ...saved(), revision: 2 ** 40, settings: { port: '2' } };
  for (const offsetMs of [-1000, 1e9]) { // before a restore, and from a wrong clock
    writeFileSync(cache, encode({ ...higher, time_ms: higher.time_ms + offsetMs }));
    await save();
    assert.deepEqual(saved().settings, { port: '1' });
  }

  // The first save of this configuration fails, and another process saves before the second.
  writeFileSync(cache, 'no cache');
  await client.config(prefix, undefined, { cache });
  writeFileSync(join(directory, 'newer'), encode({ ...higher, time_ms: Date.now() }));
  renameSync(join(directory, 'newer'), cache);
  await until(() => logged('up to date again'));
  assert.deepEqual(saved().settings, { port: '2' });
});

test('files that are no cache', async (t) => {
  const { directory, prefix, client, logged } = await prepare(t);
  const other = join(directory, 'notes');
  const pipe = join(directory, 'pipe');
  writeFileSync(other, 'important');
  execFileSync('mkfifo', [pipe]);
  for (const cache of [other, pipe, directory, join(directory, 'missing', 'cache')]) {
    using config = await client.config(prefix, undefined, { cache });
    assert.deepEqual(config.value, { port: '1' });
    assert(logged(`cannot update the cache ${cache}:`));
  }
  assert.deepEqual([readFileSync(other, 'utf8'), statSync(pipe).isFIFO()], ['important', true]);
});

test('zeros behind a link are replaced', async (t) => {
  const { directory, cache, save, saved } = await prepare(t);
  writeFileSync(join(directory, 'target'), Buffer.alloc(4096));
  rmSync(cache);
  symlinkSync('target', cache);
  await save();
  assert.deepEqual([saved().settings, lstatSync(cache).isSymbolicLink()], [{ port: '1' }, true]);
});

test('a suspension keeps and a revocation erases', async (t) => {
  const token = await command('token', 'create', '--name', 'node-cache', '--prefix', 'a-suspension', '--allow', 'read');
  const { directory, prefix, cache, connect } = await prepare(t, { token });
  await command('token', 'suspend', 'node-cache');
  const config = await connect({ token }).config(prefix, undefined, { cache });
  assert(config.fromCache);
  config.close();
  const leftBehind = join(directory, '.cache.0123456789abcdef.tmp');
  writeFileSync(leftBehind, sample);
  await command('token', 'revoke', 'node-cache');
  await assert.rejects(connect({ token }).config(prefix, undefined, { cache }), AccessError);
  assert.deepEqual([readFileSync(cache, 'utf8'), existsSync(leftBehind)], ['', false]);
});

test('a wrong password erases nothing', async (t) => {
  const { prefix, cache, connect, saved } = await prepare(t, { user: 'root:secret' });
  await assert.rejects(connect({ user: 'root:wrong' }).config(prefix, undefined, { cache }), AccessError);
  assert.deepEqual(saved().settings, { port: '1' });
});
