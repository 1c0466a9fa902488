// A real temporary member for the tests of an application.

import { spawn } from 'node:child_process';
import type { Socket } from 'node:net';
import { Client } from './client.js';
import { SettingsError } from './errors.js';

export interface Member extends AsyncDisposable {
  endpoint: string;
  client: Client;
  /**
   * The variables of this process, changed so that they lead a client without options to this
   * member.
   */
  env: NodeJS.ProcessEnv;
  /**
   * Closes the client, stops the member, and deletes its data. The member also ends with this
   * process.
   */
  close(this: void): Promise<void>;
}

/**
 * Starts an empty cluster of one member on a free port of 127.0.0.1. `program` is the path of
 * Concord. The default is the variable CONCORD, or else the program concord in PATH.
 */
export async function startMember(program = process.env.CONCORD || 'concord'): Promise<Member> {
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('CONCORD_')));
  const child = spawn(program, ['dev', '--nodes=1', '--port=0', '--dns-addr=off', '--until-stdin-ends'], { env });
  const ended = new Promise((resolve) => child.once('exit', resolve));
  const endpoint = await new Promise<string>((resolve, reject) => {
    let output = '';
    const read = (data: Buffer) => {
      const address = /^ +endpoints +(\S+)\n/m.exec((output = output.slice(-4096) + data.toString()))?.[1];
      if (address) resolve(`http://${address}`);
    };
    for (const stream of [child.stdout, child.stderr]) stream.on('data', read);
    child.once('close', () => reject(new SettingsError(`${program} has not started a member: ${output}`)));
    child.once('error', (cause) => {
      reject(new SettingsError(`cannot start ${program}; install Concord, or set the variable CONCORD to its path`, { cause }));
    });
  });
  for (const handle of [child, child.stdout as Socket, child.stderr as Socket]) handle.unref();
  const client = new Client({ endpoints: endpoint, token: '' });
  const close = async () => {
    await client.close();
    child.ref();
    child.stdin.destroy();
    await ended;
  };
  return { endpoint, client, env: { ...env, CONCORD_ENDPOINTS: endpoint }, close, [Symbol.asyncDispose]: close };
}
