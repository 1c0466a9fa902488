// Shared parts of the tests, which run below sdk/with-member.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { connect, createServer, type AddressInfo } from 'node:net';
import type { TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { Client, type ClientOptions } from '../src/index.js';

export const { MEMBER_ADDR: address = '', MEMBER_KEYS: keys = '' } = process.env;
assert(address, 'run the tests with sdk/with-member');

/** The limit of each wait, which is sufficient on a busy machine. */
const longMs = 120_000;

export function open(options: ClientOptions = {}): Client {
  return new Client({ profile: 'test', timeoutMs: longMs, ...options });
}

export async function command(...args: string[]): Promise<string> {
  return (await promisify(execFile)(process.env.CONCORD!, [...args, '--timeout=2m'])).stdout.trim();
}

export async function until(condition: () => unknown): Promise<void> {
  for (const deadline = Date.now() + longMs; !(await condition()); await sleep(20)) assert(Date.now() < deadline, String(condition));
}

/**
 * Returns a client with an open connection through a relay, which can discard all data, delay
 * requests, or lose responses.
 */
export async function relayed(t: TestContext, others: string[], options: ClientOptions = {}) {
  const relay = { silent: false, losesResponses: false, delayMs: 0, connections: 0 };
  const server = createServer((socket) => {
    relay.connections++;
    const member = connect(Number(address.split(':')[1]), '127.0.0.1');
    for (const [from, to] of [[socket, member], [member, socket]] as const) {
      from.on('error', () => to.destroy()).on('close', () => to.destroy());
      from.on('data', (data) => {
        if (from === member && relay.losesResponses) to.destroy();
        else if (from === socket && relay.delayMs) void sleep(relay.delayMs).then(() => to.write(data));
        else if (!relay.silent) to.write(data);
      });
    }
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const endpoint = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const client = open({ endpoints: [endpoint, ...others], ...options });
  t.after(() => client.close().then(() => server.close()));
  await client.get('any');
  return { relay, client, endpoint };
}
