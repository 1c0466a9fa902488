// The TypeScript client of test/programs/clients, which describes the output.

import { existsSync, writeSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client, LostError } from '../src/index.js';

const [name = '', revision] = process.argv.slice(2);
const ttlMs = 5000;
const client = new Client({ timeoutMs: 180_000 });
const queue = client.queue('s/jobs', { ttlMs });
const report = (kind: string, value: string | number) => writeSync(1, `${name} ${kind} ${value}\n`);

async function count() {
  if (!existsSync('turn')) report('counted', await client.update('s/counter', (old) => String(Number(old?.text) + 1)));
}

async function hold() {
  await client.withLock('s/lock', async (lock) => {
    for (let i = 0; i < 4 && lock.held; i++) {
      report('holds', lock.token);
      if (i === 0) await client.put('s/fenced', String(lock.token), { fence: lock });
      await sleep(10);
    }
  }, { ttlMs }).catch((error: unknown) => {
    if (!(error instanceof LostError)) throw error;
  });
}

async function add(number: number) {
  await queue.add(`${name}-${number}`);
  report('added', `${name}-${number}`);
}

async function watch() {
  for await (const { changes } of await client.watch({ key: 's/counter', after: revision })) {
    for (const change of changes) report('saw', change.text);
  }
}

async function repeat(step: (number: number) => Promise<void>) {
  for (let number = 0; !existsSync('stop'); number++) {
    await step(number);
    await sleep(250);
  }
}

const instance = { address: '127.0.0.1', port: 1 };
await client.register(name, instance, { ttlMs });
const orderly = await client.register(`${name}-orderly`, instance, { ttlMs: 3_600_000 });
void watch();
void queue.work((job) => report('ran', job.text));
await Promise.all([count, hold, add].map(repeat));
await orderly.close();
report('stopped', '-');
