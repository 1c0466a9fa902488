// What a client does, and does not do, after a timeout.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, Socket, type AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect as connectTLS } from 'node:tls';
import { promisify } from 'node:util';
import { Attempt } from '../src/attempt.js';
import { Budget } from '../src/budget.js';
import { NoResponseError, unavailable } from '../src/errors.js';
import { Client } from '../src/index.js';
import type { Endpoint } from '../src/members.js';
import { Pool } from '../src/pool.js';
import { Redials } from '../src/redials.js';
import { Reporter } from '../src/report.js';
import { Resumption } from '../src/resumption.js';
import { resolve, type Settings } from '../src/settings.js';
import { Scope } from '../src/signals.js';
import { Stream } from '../src/stream.js';
import { Transport } from '../src/transport.js';
import { denial, FakeMember, noLeader, refusal, timeout } from './fakes.js';
import { relayed, until } from './support.js';

const shortMs = 50;
const longMs = 120_000;
/** Less than the time after which a hanging login or a stream ends by itself. */
const soonMs = 8000;

/** Gives the client the time for requests that it must not send. */
const settle = () => sleep(8 * shortMs);
const times = <T>(count: number, start: () => Promise<T>) => Promise.all(Array.from({ length: count }, start));

async function soon(work: Promise<unknown>): Promise<void> {
  const isInTime = await Promise.race([work.then(() => true), sleep(soonMs, false, { ref: false })]);
  assert(isInTime, 'the work has not finished in time');
}

function hang(...members: FakeMember[]): void {
  for (const member of members) member.hangs = () => true;
}

function resume(member: FakeMember): void {
  member.hangs = () => false;
}

/** Returns three members, and a client that knows some of them. Its tokens do not return. */
async function setUp(t: TestContext, known = 3, settings: Partial<Settings> = {}) {
  const members = [await FakeMember.start(), await FakeMember.start(), await FakeMember.start()] as const;
  const endpoints = members.slice(0, known).map(({ address }) => address).join();
  const transport = new Transport({ ...settings, endpoints }, longMs, () => undefined);
  t.after(() => transport.close().then(() => members.forEach((member) => member.kill())));
  const tokens = { left: 6 };
  const delayMs = ({ isRenewal }: { isRenewal: boolean }) => (tokens.left > (isRenewal ? 0 : 3) ? 0 : longMs);
  t.mock.method(Budget.prototype, 'delayMs', delayMs);
  t.mock.method(Budget.prototype, 'take', (work: { isRenewal: boolean }) => delayMs(work) === 0 && tokens.left-- > 0);
  const [a, b, c] = members;
  return {
    a, b, c, transport, tokens,
    counts: () => members.map(({ requests }) => requests.length),
    read: (patienceMs = shortMs, limits = {}) => transport.send({ method: 'GET', path: '/read' }, { patienceMs, ...limits }),
    renew: (patienceMs = shortMs) => transport.sendRenewal({ method: 'PUT', path: '/renewal' }, t.signal, patienceMs),
  };
}

test('the refill and the reserve of the budget', (t) => {
  let nowMs = 0;
  t.mock.method(performance, 'now', () => nowMs);
  const budget = new Budget();
  const takeAll = (isRenewal: boolean) => Array.from({ length: 10 }).filter(() => budget.take({ isRenewal })).length;
  assert.deepEqual([takeAll(false), takeAll(true)], [3, 3]);
  assert.deepEqual([budget.delayMs({ isRenewal: false }), budget.delayMs({ isRenewal: true })], [20_000, 5000]);
  nowMs = 10_000;
  assert.deepEqual([takeAll(false), takeAll(true)], [0, 2]);
  for (let i = 0; i < 11; i++) budget.recordPromptResponse();
  assert.equal(takeAll(true), 1);
  nowMs = 1_000_000;
  assert.equal(takeAll(true), 6);
});

test('calls share three tokens, and renewals get the rest', async (t) => {
  const { a, b, c, counts, read, renew } = await setUp(t);
  const total = () => counts().reduce((sum, count) => sum + count);
  hang(a, b, c);
  void times(20, () => read(4 * shortMs).catch(() => undefined));
  await until(() => total() >= 23);
  await settle();
  assert.equal(total(), 23);
  resume(b);
  await renew();
});

test('the first response counts', async (t) => {
  const { a, b, c, read, renew } = await setUp(t);
  hang(a, b, c);
  for (const start of [read, renew]) {
    for (const member of [a, b, c]) member.requests = [];
    const call = start();
    await until(() => a.requests.length > 0 && b.requests.length + c.requests.length > 0);
    assert(a.requests[0]!.isOpen);
    a.requests[0]!.respond();
    await call;
  }
});

test('a client stays without evidence, and keeps its connections', async (t) => {
  const { a, b, tokens, counts, read } = await setUp(t, 2);
  await times(4, () => read(longMs));
  tokens.left = 3;
  hang(a, b);
  await assert.rejects(read(shortMs, { timeoutMs: 4 * shortMs }), { name: 'UnavailableError' });
  await until(() => a.requests.length === 5);
  a.requests[4]!.respond();
  resume(a);
  await settle();
  await times(4, () => read(longMs));
  assert.deepEqual([counts(), a.sockets.length], [[9, 0, 0], 4]);
});

test('one token moves all calls', async (t) => {
  const { a, tokens, counts, read, renew } = await setUp(t);
  hang(a);
  await times(50, () => renew(1000));
  await read(longMs);
  assert.deepEqual([counts(), tokens.left], [[50, 51, 0], 5]);
});

test('two hanging members cost two tokens', async (t) => {
  const { a, b, tokens, counts, read } = await setUp(t);
  hang(a, b);
  await times(20, () => read(500));
  assert.deepEqual([counts(), tokens.left], [[20, 1, 20], 4]);
});

test('the only address has dead connections', async (t) => {
  const { a, tokens, read, renew } = await setUp(t, 1);
  await times(20, () => read(longMs));
  a.failConnections('hangs');
  await times(10, () => renew(300));
  assert.equal(tokens.left, 5);
});

test('definite errors are free', async (t) => {
  const { a, b, c, tokens, read } = await setUp(t);
  a.kill();
  hang(b);
  c.kill();
  const call = read(longMs);
  for (let count = 1; count <= 5; count++) {
    await until(() => b.requests.length === count);
    b.requests.at(-1)!.respond(count < 5 ? 503 : 200);
  }
  await call;
  assert.deepEqual([b.sockets.length, tokens.left], [1, 6]);
});

test('a refusal closes no connection', async (t) => {
  const { a, read } = await setUp(t, 1);
  await times(2, () => read(longMs));
  hang(a);
  const call = read(longMs);
  await until(() => a.requests.length === 3);
  resume(a);
  const refusedAt = performance.now();
  a.requests[2]!.respond(429, refusal, { 'Retry-After': 1 });
  await call;
  assert(a.requests[3]!.at - refusedAt >= 1000);
  await times(2, () => read(longMs));
  assert.equal(a.sockets.length, 2);
});

test('a handshake outlives its call', async (t) => {
  const { relay, endpoint } = await relayed(t, []);
  const transport = new Transport(resolve({ profile: 'test', endpoints: [endpoint] }), longMs, assert.ifError);
  t.after(() => transport.close());
  Object.assign(relay, { delayMs: 500, connections: 0 });
  const request = { method: 'PUT', path: '/v1/keys', query: { key: t.name } } as const;
  await assert.rejects(transport.send(request, { timeoutMs: 100 }), { name: 'UnavailableError', outcomeUnknown: false });
  relay.delayMs = 0;
  await transport.send(request, { patienceMs: longMs });
  assert.equal(relay.connections, 1);
});

test('a handshake after a late failure costs a token', async (t) => {
  const take = t.mock.method(Budget.prototype, 'take');
  const [pool, budget] = [new Pool(), new Budget()];
  const failAfter = (delayMs: number) => () => {
    const socket = new Socket();
    setTimeout(() => socket.destroy(), delayMs);
    return socket;
  };
  const tokensAfter = async (delayMs: number) => {
    await assert.rejects(pool.take(new Attempt({} as Endpoint), budget, failAfter(delayMs)));
    return take.mock.callCount();
  };
  assert.deepEqual([await tokensAfter(1100), await tokensAfter(0)], [0, 1]);
});

test('late handshakes delay the next until there is progress', async (t) => {
  const server = createServer((socket) => setTimeout(() => socket.destroy(), 1100)).listen(0, '127.0.0.1');
  t.after(() => server.close());
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  let skippedMs = 0;
  const realNow = performance.now.bind(performance);
  t.mock.method(performance, 'now', () => realNow() + skippedMs);
  const handshakes = async (connect: () => Socket) => {
    const [pool, budget, counted] = [new Pool(), new Budget(), t.mock.fn(connect)];
    const fail = () => assert.rejects(pool.take(new Attempt({} as Endpoint), budget, counted));
    await fail();
    skippedMs += 10_000;
    await fail();
    const last = fail();
    const before = counted.mock.callCount();
    budget.recordProgress();
    await sleep(0);
    const after = counted.mock.callCount();
    await last;
    return [before, after];
  };
  assert.deepEqual(await handshakes(() => connectTLS({ host: '127.0.0.1', port })), [2, 3]);
  const unreachable = () => {
    const socket = new Socket();
    setTimeout(() => socket.destroy(), 1100);
    return socket;
  };
  assert.deepEqual(await handshakes(unreachable), [3, 3]);
});

test('a finished handshake is progress', async (t) => {
  const server = createServer().listen(0, '127.0.0.1');
  t.after(() => server.close());
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  const budget = new Budget();
  const progress = t.mock.method(budget.redials, 'recordProgress');
  const connection = await new Pool().take(new Attempt({} as Endpoint), budget, () => new Socket().connect(port, '127.0.0.1'));
  connection.close();
  assert.equal(progress.mock.callCount(), 1);
});

test('endpoints take turns in an overload', (t) => {
  let now = 1;
  t.mock.method(performance, 'now', () => now);
  const [redials, a, b] = [new Redials(), {}, {}];
  redials.recordProgress();
  const fail = (began: number, ended: number) => {
    now = ended;
    redials.recordLateHandshake(began);
  };
  fail(0, 2000); // began before the progress
  fail(1000, 3000);
  fail(2000, 12_000);
  assert.equal(redials.isOverloaded, false);
  assert.equal(redials.turnDelayMs(), Infinity);
  fail(3000, 13_000);
  redials.record();
  for (const endpoint of [a, b, a]) {
    assert.equal(redials.turnDelayMs(), 20_000);
    now += 20_000;
    assert.equal(redials.turnDelayMs(), 0);
    assert.equal(redials.takeTurn([a, b]), endpoint);
  }
  fail(now, now + 25_000);
  now += 25_000;
  assert.equal(redials.overloadLeftMs(), 5000);
  now += 5000;
  assert.deepEqual([redials.overloadLeftMs(), redials.turnDelayMs()], [0, Infinity]);
  redials.record();
  assert.equal(redials.overloadLeftMs(), 0);
});

test('the replacement of a connection costs a token', async (t) => {
  const { a, tokens, read, renew } = await setUp(t, 1);
  hang(a);
  tokens.left = 3;
  for (let i = 0; i < 2; i++) {
    const stop = new AbortController();
    const call = read(shortMs, { signal: stop.signal });
    await until(() => a.requests.length > 0);
    await settle();
    stop.abort();
    await assert.rejects(call, { name: 'AbortError' });
  }
  assert.equal(a.sockets.length, 1);
  resume(a);
  await renew(longMs);
  assert.equal(tokens.left, 2);
});

test('a report after a timeout costs a token', async (t) => {
  const { transport } = await setUp(t);
  const send = t.mock.method(transport, 'send', () => Promise.reject(unavailable('too late', { cause: new NoResponseError('') })));
  const reporter = new Reporter(transport, 'app/', 'web', transport.closing.signal);
  for (let revision = 1; revision <= 10; revision++) {
    reporter.record(revision); // a change is reported at once
    await sleep(10);
  }
  assert.equal(send.mock.callCount(), 4);
});

test('a silent stream stays open, and is noticed despite reports', async (t) => {
  const { a } = await setUp(t);
  await using client = new Client({ endpoints: a.address, onError: () => undefined });
  const config = await client.config('app/', undefined, { report: 'web' });
  a.hangs = ({ isStream }) => isStream;
  await until(() => config.error && a.received('/v1/readers').length > 1);
  assert(a.requests[0]!.isOpen);
  a.requests[0]!.sendEvent(2);
  await until(() => !config.error);
});

test('streams resume after the renewal, and in turn', async (t) => {
  const { a, b, c, transport, renew } = await setUp(t);
  const streams = [1, 2, 3].map(() => new Stream(transport, { method: 'GET', path: '/watch' }));
  await Promise.all(streams.map((stream) => stream.read()));
  hang(a, b, c);
  const wait = transport.send({ method: 'POST', path: '/watch-lock', waitMs: 60_000 }, { patienceMs: longMs });
  const calls = Promise.all([wait, renew(longMs), ...streams.map((stream) => stream.read())]);
  await until(() => a.requests.length === 5);
  a.kill();
  await until(() => b.requests.length > 0);
  await settle();
  assert.deepEqual(b.requests.map(({ target }) => target), ['/renewal']);
  b.requests[0]!.respond();
  for (let count = 1; count <= 4; count++) {
    await until(() => b.received('/watch').length >= count);
    await sleep(2 * shortMs);
    assert.equal(b.received('/watch').length, count);
    const request = b.requests.at(-1)!;
    if (request.isStream) request.sendEvent(2);
    else request.respond();
  }
  await calls;
  assert.equal(b.received('/watch-lock?wait=50ms').length, 1);
});

/** Lets streams resume at the only member, which leaves its responses to the test. */
async function breakStreams(t: TestContext, count: number) {
  const { a, transport, tokens } = await setUp(t, 1);
  const streams = Array.from({ length: count }, () => new Stream(transport, { method: 'GET', path: '/watch' }));
  await Promise.all(streams.map((stream) => stream.read()));
  tokens.left = 3;
  hang(a);
  a.requests = [];
  for (const socket of a.sockets) socket.destroy();
  const first = Promise.race(streams.map((stream) => stream.read()));
  first.catch(() => undefined);
  await until(() => a.requests.length > 0);
  return { a, transport, first };
}

test('a hanging stream loses its turn, and a slow one keeps it', async (t) => {
  const { a, first } = await breakStreams(t, 2);
  await sleep(2500);
  assert.equal(a.requests.length, 1);
  resume(a);
  await soon(first);
});

test('a stream has no turn during Retry-After', async (t) => {
  const { a, transport } = await breakStreams(t, 1);
  a.requests[0]!.respond(429, refusal, { 'Retry-After': 1000 });
  await settle();
  await soon(new Promise<void>((begin) => void transport.failover.resumption.takeTurn(begin, t.signal)));
  assert.equal(a.requests.length, 1);
});

test('a write is sent with one token', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'concord-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const tokenFile = join(directory, 'token');
  writeFileSync(tokenFile, 'old', { mode: 0o600 });
  const { a, b, transport, read } = await setUp(t, 2, { tokenFile });
  hang(a, b);
  const take = t.mock.method(Pool.prototype, 'take', async function (this: Pool, ...args: Parameters<Pool['take']>) {
    take.mock.restore();
    await until(() => b.requests.length > 0);
    return this.take(...args);
  });
  transport.send({ method: 'POST', path: '/write', once: true }, { patienceMs: 1000 }).catch(() => undefined);
  read(longMs).catch(() => undefined);
  await until(() => a.requests.length > 0);
  writeFileSync(tokenFile, 'new');
  a.requests[0]!.respond(403, denial);
  await until(() => a.received('/write').length > 0);
  const writes = [...a.received('/write'), ...b.received('/write')];
  assert.equal(new Set(writes.map(({ authorization }) => authorization)).size, 1);
});

test('behind a proxy, a refusal leaves all connections to the member', async (t) => {
  const { a, tokens, read, renew } = await setUp(t, 1);
  await times(5, () => read(longMs));
  a.failConnections('no leader', 1);
  await soon(renew(longMs));
  assert.deepEqual([a.sockets.length, tokens.left], [7, 6]);
});

test('behind a proxy, a late refusal does not displace the working connection', async (t) => {
  const { a, read, renew } = await setUp(t, 1);
  await read(longMs);
  a.failConnections('hangs');
  await renew(500);
  const winner = a.requests.at(-1)!.connection;
  a.requests[1]!.respond(503, noLeader);
  await settle();
  await renew(500);
  assert.deepEqual(a.requests.slice(-2).map(({ connection }) => connection), [winner, winner]);
});

test('a cluster without a leader gets few connections', async (t) => {
  const { a, read } = await setUp(t, 1);
  await times(10, () => read(longMs));
  a.failConnections('no leader', 1000);
  await times(10, () => assert.rejects(read(longMs, { timeoutMs: 3000 }), { name: 'UnavailableError' }));
  const added = a.sockets.length - 10;
  assert(added >= 1 && added <= 5, String(added));
});

test('the timeout of a busy cluster closes no connection', async (t) => {
  const { a, read } = await setUp(t, 1);
  hang(a);
  const call = read(longMs);
  await until(() => a.requests.length > 0);
  resume(a);
  a.requests[0]!.respond(503, timeout);
  await call;
  assert.equal(a.sockets.length, 1);
});

test('behind a proxy, a renewal tries a new connection after each patience', async (t) => {
  const { a, read, renew } = await setUp(t, 1);
  await times(3, () => read(longMs));
  a.failConnections('hangs', 3);
  await soon(renew(1000));
  const renewals = a.received('/renewal');
  assert.deepEqual(renewals.slice(1).map(({ connection }) => connection), [3, 4, 5, 6]);
  assert(renewals.slice(0, -1).every(({ isOpen }) => isOpen));
});

test('behind a proxy, a dead second address does not delay the new connections', async (t) => {
  const { a, b, read, renew } = await setUp(t, 2);
  await read(longMs);
  b.kill();
  a.failConnections('hangs', 3);
  await soon(renew(1000));
});

test('a restart of the proxy does not delay the new connections', async (t) => {
  const { a, renew } = await setUp(t, 1);
  a.failConnections('hangs', 4);
  await Promise.all([a.restart(() => sleep(50)), soon(renew(1000))]);
});

test('behind a proxy, one token moves all streams', async (t) => {
  const { transport, tokens } = await setUp(t, 1);
  const streams = Array.from({ length: 12 }, () => new Stream(transport, { method: 'GET', path: '/watch' }));
  await Promise.all(streams.map((stream) => stream.read()));
  await soon(Promise.all(streams.map((stream) => stream.read())));
  assert.equal(tokens.left, 5);
});

test('behind a proxy, a copy starts its own login', async (t) => {
  const { a, transport, read } = await setUp(t, 1, { user: 'user', password: 'secret' });
  hang(a);
  const call = read(500);
  await soon(until(() => a.requests.length === 2));
  resume(a);
  const [slow, fast] = a.requests;
  fast!.respond(200, '{}', { 'Set-Cookie': 'concord=fast' });
  await call;
  assert(slow!.isOpen);
  slow!.respond(200, '{}', { 'Set-Cookie': 'concord=slow' });
  await settle();
  assert.equal(transport.token, 'fast');
});

test('many streams resume together', () => {
  const [resumption, end] = [new Resumption(), new Scope()];
  const begun: number[] = [];
  for (let stream = 0; stream < 70; stream++) void resumption.takeTurn(() => begun.push(stream), end.signal);
  assert.deepEqual(begun, [0, 1, 2, 3, 4]);
});

test('an unanswered request does not keep the process alive', async (t) => {
  const { a, b } = await setUp(t);
  hang(a);
  const script = `
    import { Transport } from '${new URL('../src/transport.js', import.meta.url).href}';
    const transport = new Transport({ endpoints: '${a.address},${b.address}' }, ${longMs}, console.error);
    await transport.send({ method: 'GET', path: '/read' }, { patienceMs: ${4 * shortMs} });
    const respondedAt = performance.now();
    process.on('exit', () => console.log(performance.now() - respondedAt));`;
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', script]);
  assert(Number(stdout) < 9000, stdout);
});
