// The TypeScript client in the table of failures; see test/programs/clients/actor.go.

import { existsSync, readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client, ConcordError, type Live, type Lock, type NewInstance } from '../src/index.js';

const [action = '', name = '', seconds] = process.argv.slice(2);
const ttlMs = 1000 * Number(seconds);
const client = new Client({ timeoutMs: ttlMs });

async function hold(lock?: Lock) {
  console.log('held');
  while (!existsSync('stop')) {
    const taken = existsSync('taken');
    if (lock && !lock.held) {
      console.log('lost');
      return;
    }
    if (taken) console.log('overlap');
    await sleep(100);
  }
}

async function register(more: Partial<NewInstance>) {
  const { hostname, port } = new URL(`http://${process.env.CONCORD_ENDPOINTS?.split(',')[0] ?? ''}`);
  const registration = await client.register(name, { id: 'a', address: hostname, port: Number(port), ...more }, { ttlMs });
  await hold();
  await registration.close();
}

async function follow<T>(live: Live<T>, numberOf: (value: T) => string | number | undefined) {
  let last = '';
  for (;;) {
    const number = numberOf(live.value) ?? 0;
    let state = live.error ? 'outdated' : `value-${number}`;
    if (live.fromCache) state = `cached-${number}`;
    if (state !== last) console.log(state);
    last = state;
    await sleep(100);
  }
}

async function followConfig(cache?: string) {
  await follow(await client.config(`${name}/`, ({ value = 0 }) => BigInt(value), { report: name, cache }), Number);
}

const actions: Partial<Record<string, () => Promise<unknown>>> = {
  put: () => client.put(name, readFileSync('data')),
  add: () => client.queue(name).add(readFileSync('data')),
  count: () => client.update(name, (old) => String(Number(old?.text ?? 0) + 1)),
  lock: () => client.withLock(name, hold, { ttlMs }),
  work: () => client.queue(name, { ttlMs }).work((job) => {
    console.log(`job-${job.data.length}`);
    return hold(job);
  }),
  register: () => register({}),
  'register-checked': () => register({ check: { url: 'tcp', remove_after: '1h' } }),
  config: () => followConfig(),
  cached: () => followConfig('state/cache'),
  instances: async () => follow(await client.followInstances(name), (instances) => instances[0]?.port),
  leader: async () => follow(await client.followLeader(name), (leader) => leader?.value),
};

const act = actions[action];
if (!act) throw new RangeError(`unknown action ${action}`);
try {
  await act();
  console.log('ok');
} catch (error) {
  if (!(error instanceof ConcordError)) throw error;
  console.log(error.message);
  console.log(error.outcomeUnknown ? 'unknown' : 'failed');
}
await sleep(3_600_000);
