import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { ClosedError, LockHeldError, LostError, type Lock } from '../src/index.js';
import { command, open, until } from './support.js';

const client = open({ onError: () => undefined });
const hour = { ttlMs: 3_600_000 };
after(() => client.close());

test('locks exclude and fence', async () => {
  for (const name of ['..', 'a/../b c?%']) {
    const first = await client.lock(name);
    await assert.rejects(client.lock(name, { waitMs: 50 }), LockHeldError);
    await client.put('fenced', '1', { fence: first });
    await first.release();
    await using second = await client.lock(name, { waitMs: 0 });
    assert(second.token > first.token);
    await assert.rejects(client.put('fenced', '2', { fence: first }), LostError);
  }
});

test('shared locks and slots', async () => {
  for (let i = 0; i < 2; i++) await Promise.all([client.lock('shared', { shared: true }), client.lock('slots', { slots: 2 })]);
  await assert.rejects(client.lock('shared', { waitMs: 0 }), LockHeldError);
  await assert.rejects(client.lock('slots', { slots: 2, waitMs: 0 }), LockHeldError);
});

test('a loss aborts the signal', async ({ name }) => {
  const work = ({ signal }: Lock) => client.deletePrefix(name).then(() => sleep(hour.ttlMs, undefined, { signal }));
  await assert.rejects(client.withLock(name, work, { ttlMs: 3000 }), LostError);
});

test('blocked event loop', async ({ name }) => {
  const lock = await client.lock(name, { ttlMs: 2000 });
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1601);
  assert.equal(lock.held, false);
});

test('an aborted waiter leaves', async ({ name }) => {
  await client.lock(name);
  using watch = await client.watch({ prefix: name });
  const stop = new AbortController();
  void watch.next().then(() => stop.abort());
  await assert.rejects(client.lock(name, { ...hour, signal: stop.signal }), { name: 'AbortError' });
  assert((await watch.next()).value?.changes[0]?.deleted);
});

test('election', async ({ name }) => {
  using leader = await client.followLeader(name);
  const leadership = await client.elect(name, 'a');
  assert.deepEqual(await client.leader(name), { value: 'a', token: leadership.token });
  await leadership.publish('b');
  await until(() => leader.value?.value === 'b');
  await leadership.release();
  await until(() => !leader.value);
});

test('job attempts', async ({ name }) => {
  const queue = client.queue(name, { retryDelayMs: 0, maxAttempts: 2 });
  assert.deepEqual([await queue.add('bad', { id: 'a/b' }), await queue.add('', { id: 'a/b' })], ['a/b', undefined]);
  await (await queue.claim())?.release();
  const [seen, stop] = [[] as string[], new AbortController()];
  await queue.work(async (job) => {
    if (seen.push(`${job.text} ${job.attempt}`) === 2) await queue.add('good', { fence: job });
    if (job.text === 'bad') throw new Error('😀'.repeat(5000));
    stop.abort();
  }, { signal: stop.signal });
  assert.deepEqual(seen, ['bad 1', 'bad 2', 'good 1']);
  assert.equal(await queue.claim({ waitMs: 0 }), undefined);
  assert.match(await command('queue', 'ls', name), /dead/);
});

test('a lease has the ID that its keys show', async ({ name }) => {
  // One ID in eight starts with a zero.
  for (let i = 0; i < 100; i++) {
    await using lease = await client.lease(hour);
    await client.put(name, '', { lease: lease.id });
    assert.equal((await client.get(name))?.lease, lease.id);
  }
});

test('close', async ({ name }) => {
  const other = open();
  const [lock, lease, watch] = await Promise.all([other.lock(name, hour), other.lease(hour), other.watch({ key: 'unchanged' })]);
  const [next, worker] = [watch.next(), other.queue('empty').work(() => undefined)];
  await other.put(name, '', { lease: lease.id });
  await other.register(name, { address: '127.0.0.1', port: 80, tags: ['v2'] }, hour);
  for (const [count, tag] of ['v1', 'v2'].entries()) assert.equal((await client.instances(name, { tags: [tag] })).length, count);
  await Promise.all([other.close(), worker]);
  assert.deepEqual([await client.leader(name), await client.get(name), await client.instances(name)], [undefined, undefined, []]);
  assert.deepEqual([lock.held, (await next).done], [false, true]);
  await assert.rejects(other.get(name), ClosedError);
});

test('the signal of a followed value ends only its start', async ({ name }) => {
  await assert.rejects(client.config('limited/', undefined, { signal: AbortSignal.abort() }), { name: 'AbortError' });
  await using other = open();
  const stop = new AbortController();
  const options = { signal: stop.signal };
  const config = await other.config('limited/', undefined, options);
  const [leader, instances] = [await other.followLeader(name, options), await other.followInstances('limited', options)];
  stop.abort();
  await other.put('limited/port', '80');
  await other.elect(name, 'first', hour);
  await other.register('limited', { address: '127.0.0.1', port: 80 }, hour);
  const errors = () => [config, leader, instances].flatMap(({ error }) => error ?? []);
  await until(() => errors().length > 0 || (config.value.port && leader.value && instances.value.length > 0));
  assert.deepEqual(errors(), []);
});

test('a handler throws an object that is no Error', async ({ name }) => {
  const errors: string[] = [];
  await using other = open({ onError: ({ message }) => errors.push(message) });
  const queue = other.queue(name, { ...hour, maxAttempts: 1 });
  await queue.add('bad');
  await queue.add('good');
  const stop = new AbortController();
  await queue.work((job) => {
    if (job.text === 'bad') throw Object.assign(Object.create(null), { status: 502 });
    stop.abort();
  }, { signal: stop.signal });
  assert.match(errors.join(), /status: 502/);
  assert.match(await command('queue', 'ls', name), /dead.*status: 502/);
});
