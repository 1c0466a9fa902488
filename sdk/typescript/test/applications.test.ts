// Workers and configurations in the programs around them.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { z } from 'zod';
import { LostError, QuotaError, SchemaError } from '../src/index.js';
import { command, open, until } from './support.js';

function withFile(content: unknown, ...args: string[]): void {
  execFileSync(process.env.CONCORD!, [...args, '-f', '-', '--timeout=2m'], { input: JSON.stringify(content), stdio: 'pipe' });
}

test('a model receives the types of the file', async () => {
  await using client = open({ onError: () => undefined });
  const file = { debug: false, db: { port: 1, password: '1234', hosts: ['a'], limit: null, pattern: '[1]' } };
  withFile(file, 'apply', '--prefix', 'nested/', '--format', 'json');
  const db = z.object({ port: z.int(), password: z.string(), hosts: z.string().array(), limit: z.int().nullable(), pattern: z.string() });
  const model = z.object({ debug: z.boolean(), db: z.union([z.string(), db]) });
  const config = await client.config('nested/', (values) => model.parse(values), { nested: true });
  assert.deepEqual(config.value, file);
  const ambiguous = z.union([z.object({ port: z.string() }), db]);
  await assert.rejects(client.config('nested/db/', (values) => ambiguous.parse(values), { nested: true }), /several alternatives/);
  await client.put('tolerant/on', 'False');
  await client.put('tolerant/ratio', '0.50');
  const tolerant = z.object({ on: z.boolean(), ratio: z.number() });
  const converted = await client.config('tolerant/', (values) => tolerant.parse(values), { nested: true });
  assert.deepEqual(converted.value, { on: false, ratio: 0.5 });
  await client.put('items/a', '["x",1]');
  const either = z.object({ a: z.union([z.string(), z.string().array()]) });
  await assert.rejects(client.config('items/', (values) => either.parse(values), { nested: true }));
  await client.put('slashes/routes//api/limit', '5');
  await assert.rejects(client.config('slashes/', (values) => values, { nested: true }), /empty level/);
  await client.put('nested/db', 'x');
  await until(() => config.error?.message.includes('also keys below'));
});

test('a nested value keeps its characters', async () => {
  await using client = open();
  const texts = { version: '1.10', empty: '', mode: '0o644', ids: '[1,"a\\"2",9007199254740993]' };
  for (const [name, text] of Object.entries(texts)) await client.put(`lax/${name}`, text);
  const model = z.object({ version: z.string(), empty: z.string(), mode: z.int(), ids: z.unknown() });
  const config = await client.config('lax/', (values) => model.parse(values), { nested: true });
  assert.deepEqual(config.value, { ...texts, mode: 0o644, ids: [1, 'a"2', '9007199254740993'] });
});

test('two copies of the library share their errors', async () => {
  const copy = (await import(new URL('../src/errors.js?copy', import.meta.url).href)) as { LostError: typeof LostError };
  class Own extends LostError {}
  assert.deepEqual([LostError, QuotaError, Own].map((Class) => new copy.LostError('') instanceof Class), [true, false, false]);
});

test('quotas and schemas have their own errors', async () => {
  await using client = open();
  withFile({ properties: { port: { type: 'integer' } } }, 'schema', 'set', 'ruled/');
  await command('quota', 'set', 'ruled/', '--max-keys', '1');
  await client.put('ruled/port', '1');
  await assert.rejects(client.put('ruled/port', 'x'), SchemaError);
  await assert.rejects(client.put('ruled/other', 'x'), QuotaError);
});

test('a failure counts the attempt, also during a stop or after a loss', async () => {
  await using client = open({ onError: () => undefined });
  const [queue, stop] = [client.queue('counted', { ttlMs: 3000, retryDelayMs: 1 }), new AbortController()];
  await queue.add('x');
  await queue.work((job) => {
    while (job.held) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
    stop.abort();
    throw new Error('own');
  }, { signal: stop.signal });
  await (await queue.claim())?.[Symbol.asyncDispose]();
  assert.equal((await queue.claim())?.attempt, 3);
});

test('the loss of a lock keeps the error of the action', async () => {
  const [client, own] = [open(), new Error('own')];
  const result = client.withLock('kept', () => client.close().then(() => Promise.reject(own)));
  await assert.rejects(result, (error) => error instanceof LostError && error.cause === own);
});

test('a stop at any moment counts no attempt', async () => {
  await using client = open();
  const [queue, attempts] = [client.queue('stopped'), new Set<number>()];
  for (let round = 0; round < 40; round++) {
    await queue.add('');
    const worker = open();
    const working = worker.queue('stopped').work((job) => {
      attempts.add(job.attempt);
      setImmediate(() => void worker.close());
    });
    setTimeout(() => void worker.close(), round);
    await working;
    await worker.close();
  }
  await queue.add('');
  for (let job; (job = await queue.claim({ waitMs: 0 })); await job.done()) attempts.add(job.attempt);
  assert.deepEqual([...attempts], [1]);
});
