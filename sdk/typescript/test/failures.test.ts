import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import os from 'node:os';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { ConcordError, unavailable } from '../src/errors.js';
import { Transport } from '../src/transport.js';
import { address, command, keys, open, relayed, until } from './support.js';

const direct = open();
after(() => direct.close());

test('a write with a lost response runs once', async (t) => {
  const { relay, client } = await relayed(t, [address]);
  relay.losesResponses = true;
  assert.equal(await client.put(t.name, '1', { ifRevision: 0 }), (await direct.get(t.name))?.createRevision);
});

test('a job with a lost response is done', async (t) => {
  const { relay, client } = await relayed(t, [address]);
  const queue = client.queue(t.name);
  await queue.add('');
  const job = await queue.claim();
  relay.losesResponses = true;
  await job?.done();
  assert.equal(await queue.claim({ waitMs: 0 }), undefined);
});

test('a lock outwaits a slow cluster', async (t) => {
  const { relay, client } = await relayed(t, []);
  const lock = await client.lock(t.name, { ttlMs: 10_000 });
  relay.delayMs = 2200;
  await sleep(8500); // beyond the deadline of a lock without a renewal
  relay.delayMs = 0;
  assert.equal(lock.held, true);
});

test('a job is not held while its result is sent', async (t) => {
  const queue = direct.queue(t.name, { ttlMs: 4000, retryDelayMs: 0 });
  await queue.add('');
  const send = Reflect.get(Transport.prototype, 'send');
  t.mock.method(Transport.prototype, 'send', async function (this: Transport, ...args: Parameters<typeof send>) {
    if (['PATCH', 'DELETE'].includes(args[0].method)) await sleep(6000); // the renewals must continue
    return send.apply(this, args);
  });
  for (const report of ['fail', 'done'] as const) {
    const job = await queue.claim();
    const sending = job?.[report]();
    const held = job?.held;
    await sending;
    assert.equal(held, false, report);
  }
});

test('a call tries each member, although other calls fail', async ({ signal }) => {
  const transport = new Transport({ endpoints: '127.0.0.1:1,127.0.0.1:2,127.0.0.1:3' }, 60_000, assert.ifError);
  const call = async (failures: number, during?: () => Promise<unknown>) => {
    const ports: string[] = [];
    await transport.retry({ signal }, async ({ endpoint }) => {
      if (ports.push(endpoint.url.port) > failures) {
        endpoint.failures = 0; // as after a response
        return;
      }
      if (ports.length === 2) await during?.();
      throw unavailable('no response');
    });
    return ports;
  };
  assert.deepEqual(await call(2, () => call(2)), ['1', '2', '3']);
  assert.deepEqual(await call(1), ['1', '3']); // only member 2 has not responded since its failure
});

test('a write is not repeated with another token', async (t) => {
  const tokenFile = `${keys}/replaced.token`;
  const createToken = async (name: string) =>
    writeFileSync(tokenFile, await command('token', 'create', '--name', name, '--role', 'root'), { mode: 0o600 });
  await createToken('typescript-old');
  const { relay, client } = await relayed(t, [], { tokenFile });
  const watch = await direct.watch({ key: t.name });
  relay.losesResponses = true;
  const rejected = assert.rejects(client.put(t.name, '1'), { name: 'UnavailableError', outcomeUnknown: true });
  await watch.next();
  await createToken('typescript-new');
  await command('token', 'revoke', 'typescript-old');
  relay.losesResponses = false;
  await rejected;
  assert.equal((await direct.get(t.name))?.version, 1);
});

test('outcome', async (t) => {
  const { relay, client } = await relayed(t, [], { timeoutMs: 2000 });
  relay.losesResponses = true;
  await assert.rejects(client.put(t.name, '1'), { name: 'UnavailableError', outcomeUnknown: true });
  await assert.rejects(client.put(t.name, '1'), { name: 'UnavailableError', outcomeUnknown: false }); // it gets no connection
});

test('no error is final after an unknown outcome', async ({ signal }) => {
  const transport = new Transport({ endpoints: address }, 60_000, assert.ifError);
  for (const method of ['PUT', 'GET'] as const) {
    const errors = [new ConcordError('lease not found', { code: 'not_found' }), unavailable('no response', { outcomeUnknown: true })];
    const call = transport.retry({ signal, request: { method, path: '/v1/keys' } }, () => Promise.reject(errors.pop() ?? new Error()));
    await assert.rejects(call, { code: 'not_found', outcomeUnknown: method === 'PUT' });
  }
});

test('a lock ends after a suspension', { skip: process.platform !== 'linux' }, async (t) => {
  const { client } = await relayed(t, []);
  const { signal } = await client.lock(t.name, { ttlMs: 3_600_000 });
  const { uptime } = os;
  t.mock.method(os, 'uptime', () => uptime() + 3600);
  await until(() => signal.aborted);
});

test('a watch leaves a paused member', async (t) => {
  const { relay, client } = await relayed(t, [address]);
  const watch = await client.watch({ key: t.name });
  for (let i = 0; i < 3; i++) {
    assert.equal(await direct.put(t.name, ''), (await watch.next()).value?.revision);
    relay.silent = true;
  }
});

test('disconnected', async (t) => {
  const { relay, client } = await relayed(t, []);
  const instances = await direct.followInstances(t.name);
  await client.register(t.name, { address: '127.0.0.1', port: 80 }, { ttlMs: 3000 });
  await until(() => instances.value.length === 1);
  const { signal } = await client.lock(t.name, { ttlMs: 3000 });
  relay.silent = true;
  await direct.withLock(t.name, () => assert(signal.aborted));
  await until(() => instances.value.length === 0);
  relay.silent = false;
  await until(() => instances.value.length === 1);
});
