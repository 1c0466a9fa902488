// Background work during failures that only an operator can end.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { after, test, type TestContext } from 'node:test';
import { AccessError, unavailable } from '../src/errors.js';
import { Failures } from '../src/failures.js';
import { Connections } from '../src/http.js';
import { address, command, keys, open, relayed, until } from './support.js';

const direct = open();
after(() => direct.close());

const instance = { address: '127.0.0.1', port: 80 };
const send = Reflect.get(Connections.prototype, 'open');

/** Records the log of a client, and the times at which all clients request a lease. */
function observe(t: TestContext) {
  const [lines, grants]: [string[], number[]] = [[], []];
  t.mock.method(Connections.prototype, 'open', function (this: Connections, ...[request, attempt]: Parameters<typeof send>) {
    if (request.path === '/v1/leases') grants.push(performance.now());
    return send.call(this, request, attempt);
  });
  const options = { onError: ({ message }: Error) => lines.push(message), onRecovery: (message: string) => lines.push(message) };
  const logged = (...texts: string[]) => texts.map((text) => lines.filter((line) => line.includes(text)).length).join();
  return { options, logged, grants };
}

/** Lets the member refuse writes as with a full disk. */
async function duringAlarm(action: () => Promise<void>): Promise<void> {
  const setAlarm = async (action: string) => {
    const headers = { Authorization: readFileSync(`${keys}/root.token`, 'utf8').trim() };
    const body = JSON.stringify({ action, alarm: 'NOSPACE' });
    const response = await fetch(`https://${address}/v3/maintenance/alarm`, { method: 'POST', headers, body });
    assert(response.ok, await response.text());
  };
  await setAlarm('ACTIVATE');
  await action().finally(() => setAlarm('DEACTIVATE'));
}

test('access ends and returns', async (t) => {
  const tokenFile = `${keys}/ending.token`;
  const createToken = async (name: string) =>
    writeFileSync(tokenFile, await command('token', 'create', '--name', name, '--role', 'root'), { mode: 0o600 });
  await createToken('typescript-ending');
  const { options, logged, grants } = observe(t);
  await using client = open({ tokenFile, ...options });
  await direct.put('ending/port', '1');
  const config = await client.config('ending/', undefined, { report: 'web' });
  const [instances, leader] = [await client.followInstances('ending'), await client.followLeader('ending-leader')];
  const errors = () => [config, instances, leader].map(({ error }) => error?.name);
  using outside = await direct.followInstances('ending');
  const lock = await client.lock('ending-lock', { ttlMs: 4000 });
  await client.register('ending', instance, { ttlMs: 4000 });
  grants.length = 0;

  rmSync(tokenFile);
  await command('token', 'revoke', 'typescript-ending');
  await until(() => grants.length >= 4 && logged('cannot report') === '1' && outside.value.length === 0);
  assert.equal(logged('cannot follow', 'cannot report', 'cannot repeat', 'old token'), '3,1,1,1');
  assert(grants[3]! - grants[2]! >= 1990);
  assert.deepEqual(errors(), ['AccessError', 'AccessError', 'AccessError']);

  await direct.put('ending/port', '2');
  await direct.elect('ending-leader', 'new', { ttlMs: 600_000 });
  await createToken('typescript-returning');
  await until(() => config.value.port === '2' && instances.value.length === 1 && leader.value);
  await until(() => logged('can follow', 'can report', 'works again', 'can read its token') === '3,1,1,1');
  assert.deepEqual([...errors(), lock.held], [undefined, undefined, undefined, false]);
});

test('a worker outlasts an alarm', async (t) => {
  const { options, logged, grants } = observe(t);
  await using client = open(options);
  const [queue, stop] = [client.queue(t.name), new AbortController()];
  await queue.add('');
  let worker = Promise.resolve();
  await duringAlarm(async () => {
    worker = queue.work(() => stop.abort(), { signal: stop.signal });
    await Promise.race([worker, until(() => grants.length >= 3)]);
    await assert.rejects(queue.claim(), { reason: 'NO_SPACE' });
  });
  await worker;
  assert.equal(logged('waits for the cluster', 'can receive jobs again'), '1,1');
});

test('a registration outlasts an alarm', async (t) => {
  const { options, logged, grants } = observe(t);
  const { relay, client } = await relayed(t, [], options);
  await client.register('alarmed', instance, { ttlMs: 3000 });
  using instances = await direct.followInstances('alarmed');
  await duringAlarm(async () => {
    relay.losesResponses = relay.silent = true;
    await until(() => instances.value.length === 0);
    grants.length = 0;
    relay.losesResponses = relay.silent = false;
    await until(() => grants.length >= 3);
  });
  await until(() => instances.value.length === 1 && logged('works again') === '1');
  assert.equal(logged('cannot repeat'), '1');
});

test('a signal and close end a pause', async (t) => {
  const { options } = observe(t);
  const { mock } = t.mock.method(Failures.prototype, 'pauseMs', () => 3_600_000);
  await using client = open(options);
  const [queue, stop] = [client.queue(t.name), new AbortController()];
  await queue.add('');
  await duringAlarm(async () => {
    const [stopped, closed] = [queue.work(assert.ifError, { signal: stop.signal }), queue.work(assert.ifError)];
    await until(() => mock.callCount() === 2);
    stop.abort();
    await stopped;
    await client.close();
    await closed;
  });
});

test('reminders', (t) => {
  const lines: string[] = [];
  const failures = new Failures({ warn: (line) => lines.push(line), recovered: (line) => lines.push(line) }, 'failing', 'recovered');
  let minute = 0;
  t.mock.method(performance, 'now', () => minute * 60_000);
  for (; minute < 25; minute++) failures.record(new AccessError('denied'));
  assert(failures.pauseMs() >= 5000 && failures.pauseMs() <= 10_000);
  failures.record(unavailable('outage'));
  assert(failures.pauseMs() <= 1000);
  failures.end();
  failures.end();
  assert.deepEqual(lines, [
    'failing', 'failing (failed attempts: 11 in 600 s)', 'failing (failed attempts: 21 in 1200 s)',
    'recovered (failed attempts: 26 in 1500 s)',
  ]);
});

/** Delays requests until a call of `allow`, or for 30 seconds. */
function delay(t: TestContext, isDelayed: (request: Parameters<typeof send>[0]) => boolean) {
  const allowed = new AbortController();
  const timer = setTimeout(() => allowed.abort(), 30_000);
  const delayed = { requests: 0, signal: allowed.signal, allow: () => allowed.abort() };
  t.after(() => clearTimeout(timer));
  t.mock.method(Connections.prototype, 'open', async function (this: Connections, ...[request, attempt]: Parameters<typeof send>) {
    if (isDelayed(request) && !allowed.signal.aborted) {
      delayed.requests++;
      await once(allowed.signal, 'abort');
    }
    return send.call(this, request, attempt);
  });
  return delayed;
}

test('the timeout ends the wait for a login', async (t) => {
  const logins = delay(t, ({ path }) => path === '/v1/login');
  await using client = open({ user: 'root', password: 'secret', timeoutMs: 1000 });
  await Promise.all([1, 2, 3].map(() => assert.rejects(client.put(t.name, ''), { name: 'UnavailableError', outcomeUnknown: false })));
  assert.deepEqual([logins.requests, logins.signal.aborted], [1, false]);
  logins.allow();
  let isUsable = false;
  while (!isUsable && !t.signal.aborted) isUsable = await client.get(t.name).then(() => true, () => false);
});

test('the signal ends the wait for the removal of a lease', async (t) => {
  await using client = open();
  await direct.lock(t.name, { ttlMs: 600_000 });
  const removals = delay(t, ({ method }) => method === 'DELETE');
  const stop = new AbortController();
  const calls = [client.lock(t.name, { waitMs: 0, signal: stop.signal }), client.register('in valid', instance, { signal: stop.signal })];
  await until(() => removals.requests === 2);
  stop.abort();
  await Promise.all(calls.map((call) => assert.rejects(call, { name: 'AbortError' })));
  assert(!removals.signal.aborted);
  removals.allow();
});
