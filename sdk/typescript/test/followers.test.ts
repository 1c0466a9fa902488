// What followed values download after a change and after a lost connection.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { after, test, type TestContext } from 'node:test';
import { ConcordError } from '../src/errors.js';
import { Connections } from '../src/http.js';
import { Stream } from '../src/stream.js';
import { open, relayed, until } from './support.js';

const direct = open();
after(() => direct.close());

interface Event {
  reset?: boolean;
  instances?: unknown[];
  events?: { value?: string }[];
}

/** Returns a client whose events are recorded, and whose requests with a digest can fail. */
async function observed(t: TestContext) {
  const { relay, client } = await relayed(t, []);
  const seen = {
    events: [] as Event[], streams: 0, digests: 'working',
    alter: undefined as ((event: Event) => void) | undefined,
  };
  const read = Reflect.get(Stream.prototype, 'read');
  t.mock.method(Stream.prototype, 'read', async function (this: Stream<Event>) {
    const event = (await read.call(this)) as Event | undefined;
    if (event) {
      seen.events.push(event);
      seen.alter?.(event);
    }
    return event;
  });
  const send = Reflect.get(Connections.prototype, 'open');
  t.mock.method(Connections.prototype, 'open', async function (this: Connections, ...[request, attempt]: Parameters<typeof send>) {
    const { query = {} } = request;
    if (query.heartbeat) seen.streams++;
    const response = await send.call(this, request, attempt);
    if (!query.digest || seen.digests === 'working') return response;
    response.close();
    if (seen.digests === 'failing') throw new ConcordError('cannot compute the digest', { code: 'internal' });
    attempt.status = 0;
    await once(attempt.signal, 'abort');
    throw attempt.signal.reason;
  });
  const reconnect = async (meanwhile?: () => Promise<unknown>) => {
    const { streams } = seen;
    relay.losesResponses = true;
    await until(() => seen.streams > streams);
    seen.events = [];
    await meanwhile?.();
    relay.losesResponses = false;
    await until(() => seen.events.length > 0);
  };
  return { client, seen, reconnect };
}

test('a service', async (t) => {
  const { client, seen, reconnect } = await observed(t);
  const register = (id: string) => direct.register('followed', { id, address: '127.0.0.1', port: 80 }, { ttlMs: 600_000 });
  const [b, c] = [await register('b'), await register('c')];
  const instances = await client.followInstances('followed');
  const expect = (ids: string) => until(() => instances.value.map(({ id }) => id).join('') === ids);
  seen.events = [];
  const a = await register('a');
  await expect('abc');
  await c.close();
  await expect('ab');
  assert.deepEqual(seen.events.map((event) => event.instances?.length), [1, 0]);

  await reconnect();
  assert.deepEqual(seen.events[0]?.instances, []);
  await expect('ab');
  await reconnect(() => b.close());
  await expect('a');

  await a.close();
  await expect('');

  // The service returns to a state that the client has had before.
  await reconnect(() => register('a'));
  await expect('a');
});

test('a configuration', async (t) => {
  const { client, seen, reconnect } = await observed(t);
  await direct.put(Buffer.from('followed/\xc3\xa4\xff', 'latin1'), Buffer.from([0xff]));
  await direct.put('followed/deleted', '');
  await direct.lock('followed/lock', { ttlMs: 600_000 });
  const config = await client.config('followed/');
  const resets = async (value: string) => {
    await reconnect(() => direct.put('followed/port', value));
    await until(() => config.value.port === value);
    return seen.events.map(({ reset = false }) => reset);
  };
  await direct.delete('followed/deleted');
  await direct.put('followed/port', '1');
  await until(() => config.value.port === '1');
  assert.deepEqual(await resets('2'), [false]);

  // After a rollback, the same revision can have another value.
  seen.alter = ({ events }) => events?.forEach((event) => (event.value = 'other'));
  await direct.put('followed/port', '3');
  await until(() => config.value.port === 'other');
  seen.alter = undefined;
  assert.deepEqual(await resets('4'), [true]);
  assert.deepEqual(await resets('5'), [false]);

  for (const digests of ['slow', 'failing', 'working']) {
    seen.digests = digests;
    assert.deepEqual(await resets(digests), [digests !== 'working']);
  }
});
