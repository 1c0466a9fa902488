// The handshakes of a client during a long overload, in virtual time.

import assert from 'node:assert/strict';
import net, { Socket } from 'node:net';
import { test, type TestContext } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { Transport } from '../src/transport.js';

const durationMs = 600_000;
/** By this time, the client has noticed the overload. */
const onsetMs = 60_000;
const stepMs = 100;

interface Load {
  members: number;
  callers: number;
  /** A renewal has no timeout of its own. */
  call: 'renewal' | 'read' | 'login';
  timeoutMs: number;
}

/** Returns the start of each handshake, while the members close each connection after 5 s. */
async function handshakesOf(t: TestContext, { members, callers, call, timeoutMs }: Load) {
  let nowMs = 0;
  const handshakes: { beganAt: number; port: number }[] = [];
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const realNow = performance.now.bind(performance);
  performance.now = () => nowMs; // a mock would retain each call
  t.after(() => (performance.now = realNow));
  t.mock.method(net, 'connect', ({ port }: { port: number }) => {
    handshakes.push({ beganAt: nowMs, port });
    const socket = Object.assign(new Socket(), { encrypted: true });
    queueMicrotask(() => socket.emit('connect'));
    setTimeout(() => socket.destroy(), 5000);
    return socket;
  });

  const endpoints = Array.from({ length: members }, (_, index) => `127.0.0.1:${index + 1}`).join();
  const credentials = call === 'login' ? { user: 'app', password: 'secret' } : {};
  const transport = new Transport({ endpoints, ...credentials }, timeoutMs, () => undefined);
  const end = new AbortController();
  const read = () => transport.send({ method: 'GET', path: '/read' }, { signal: end.signal });
  const renew = () => transport.sendRenewal({ method: 'PUT', path: '/renewal' }, end.signal, 1000);
  const running = Array.from({ length: callers }, async () => {
    while (!end.signal.aborted) await assert.rejects(call === 'renewal' ? renew() : read());
  });
  while (nowMs < durationMs) {
    await setImmediate();
    nowMs += stepMs;
    t.mock.timers.tick(stepMs);
  }
  end.abort();
  await Promise.all(running);
  await transport.close();
  await setImmediate(); // the sockets must clear their timers before the next test mocks its own
  return handshakes;
}

async function expectTurnsInTime(t: TestContext, load: Load): Promise<void> {
  const turns = (await handshakesOf(t, load)).filter(({ beganAt }) => beganAt > onsetMs);
  assert(turns.length >= Math.floor((durationMs - onsetMs) / 25_000), `only ${turns.length} handshakes`);
  const pausesMs = turns.slice(1).map(({ beganAt }, index) => beganAt - turns[index]!.beganAt);
  assert.deepEqual(pausesMs.filter((pauseMs) => pauseMs < 20_000 || pauseMs > 25_000), []);
  for (let first = 0; first + load.members <= turns.length; first++) {
    const ports = turns.slice(first, first + load.members).map(({ port }) => port);
    assert.equal(new Set(ports).size, load.members);
  }
}

const calls = [['read', 1000], ['read', 15_000], ['read', durationMs], ['renewal', durationMs], ['login', 15_000]] as const;
for (const members of [1, 3, 5]) {
  for (const callers of [1, 8]) {
    for (const [call, timeoutMs] of calls) {
      const load = { members, callers, call, timeoutMs };
      test(`each endpoint has its turn in time: ${JSON.stringify(load)}`, (t) => expectTurnsInTime(t, load));
    }
  }
}
