// Runs members of the program in the variable CONCORD, on free ports of the loopback interface.

import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

export const program = process.env.CONCORD ?? join(import.meta.dirname, '../../bin/concord');

/** The limit of each wait. It is much longer than necessary on an idle machine. */
export const timeout = 60_000;

/** Repeats a function until it returns without an error. */
export async function eventually(check) {
  for (const deadline = Date.now() + timeout; ; await sleep(50)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

export async function freePorts(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, '127.0.0.1'));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return ports;
}

export async function kill(child, signal = 'SIGKILL') {
  if (child.exitCode === null && child.signalCode === null && child.kill(signal)) await once(child, 'exit');
}

export class Cluster {
  directory = mkdtempSync(join(tmpdir(), 'concord-console-'));
  members = [];
  /** The token for the requests of the test itself. */
  token = '';
  /** The peer addresses of all members, as NAME=ADDRESS. */
  #peers = [];
  #clientPorts = [];

  /** Starts the first members of a cluster, and does not wait for them. */
  static async launch(size, running, flags = []) {
    const cluster = new Cluster();
    const ports = await freePorts(2 * size);
    cluster.#peers = ports.slice(size).map((port, i) => `n${i + 1}=127.0.0.1:${port}`);
    cluster.#clientPorts = ports.slice(0, size);
    for (let i = 0; i < running; i++) cluster.startNext(flags);
    return cluster;
  }

  /** Starts the first member that has not run yet. */
  startNext(flags = []) {
    const [name, address] = [`n${this.members.length + 1}`, `127.0.0.1:${this.#clientPorts[this.members.length]}`];
    const args = [
      'serve', '--name', name, '--data-dir', join(this.directory, name), '--client-addr', address, '--dns-addr', 'off',
      '--log-level', 'error', ...this.#peers.length > 1 ? ['--peers', this.#peers.join(',')] : [], ...flags,
    ];
    this.members.push(this.#startMember({ name, address, url: `http://${address}` }, args));
  }

  /** Starts a further member. It remains a learner if the cluster has three voters. */
  async addLearner() {
    const [client, peer] = await freePorts(2);
    this.#clientPorts.push(client);
    this.#peers.push(`n${this.#peers.length + 1}=127.0.0.1:${peer}`);
    this.startNext(['--rejoin']);
  }

  static async start(size = 1, flags = []) {
    const cluster = await Cluster.launch(size, size, flags);
    try {
      for (const member of cluster.members) await eventually(() => cluster.api('GET', 'keys?limit=1', undefined, member));
    } catch (error) {
      await cluster.stop();
      throw new Error(`the cluster has not started:\n${cluster.members.map((member) => member.log).join('\n')}`, { cause: error });
    }
    return cluster;
  }

  /**
   * Starts the cluster prod with its own authority. In shell, --profile "$HOME/n1" has all
   * permissions.
   */
  static async init() {
    const cluster = new Cluster();
    const [address, peer] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
    const args = [
      'init', '--start', join(cluster.directory, 'n1'), '--cluster', 'prod', '--name', 'n1', '--client-addr', address, '--peer-addr', peer,
    ];
    const variables = { CONCORD_NO_MULTICAST: 'true', CONCORD_DNS_ADDR: 'off', CONCORD_GOSSIP_ADDR: '127.0.0.1:0' };
    cluster.members = [cluster.#startMember({ name: 'n1', address, url: `https://${address}` }, args, variables)];
    return cluster;
  }

  /**
   * Starts a member with the files of 'concord init', which are in $HOME/prod. It requires client
   * certificates.
   */
  static async withCertificates() {
    const cluster = new Cluster();
    const address = `127.0.0.1:${await freePorts(1)}`;
    await cluster.shell('cd; concord init prod --host 127.0.0.1 --bootstrap-expect 1');
    const files = { 'root-token-file': 'root.token', 'tls-cert': 'server.pem', 'tls-key': 'server.key', 'tls-client-ca': 'ca.pem' };
    const args = [
      'serve', '--env', 'prod', '--data-dir', join(cluster.directory, 'n1'), '--client-addr', address, '--dns-addr', 'off',
      ...Object.entries(files).flatMap(([flag, file]) => [`--${flag}`, join(cluster.directory, 'prod', file)]),
    ];
    cluster.members = [cluster.#startMember({ name: 'n1', address, url: `https://${address}` }, args)];
    return cluster;
  }

  #startMember(fields, args, variables = {}) {
    const member = { ...fields, log: '', kill: () => kill(member.process) };
    member.start = () => {
      member.process = spawn(program, args, { env: { ...this.#environment(), ...variables }, stdio: ['ignore', 'ignore', 'pipe'] });
      member.process.stderr.on('data', (text) => (member.log += text));
    };
    member.start();
    return member;
  }

  get url() {
    return this.members[0].url;
  }

  /** Keeps the settings and the profiles of the user away from the program. */
  #environment = () => ({
    PATH: process.env.PATH, HOME: this.directory, CONCORD_PROFILE_DIR: join(this.directory, 'profiles'),
    ...this.token && { CONCORD_TOKEN: this.token },
  });

  async stop() {
    await Promise.all(this.members.map((member) => member.kill()));
    rmSync(this.directory, { recursive: true, force: true });
  }

  /**
   * Sends a request below /v1, and returns its JSON. A body other than text or bytes is sent as
   * JSON.
   */
  async api(method, path, body, member = this.members[0]) {
    const raw = body === undefined || typeof body === 'string' || Buffer.isBuffer(body);
    const headers = { Accept: 'application/json', ...this.token && { Authorization: `Bearer ${this.token}` } };
    const response = await fetch(`${member.url}/v1/${path}`, { method, headers, body: raw ? body : JSON.stringify(body) });
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${await response.text()}`);
    return response.json();
  }

  put(key, value, query = '') {
    return this.api('PUT', `keys?key=${encodeURIComponent(key)}${query}`, value);
  }

  get(key) {
    return this.api('GET', `keys?key=${encodeURIComponent(key)}`);
  }

  /** Runs a command of the program, and returns its output. */
  async run(args, input = '') {
    const call = promisify(execFile)(program, [...args, '--endpoints', this.members[0].address, '--timeout', '60s'],
      { env: this.#environment() });
    call.child.stdin.end(input);
    return (await call).stdout;
  }

  /** Runs a line that the console offers to copy. */
  async shell(line) {
    const script = `concord() { "$PROGRAM" "$@"; }; ${line}`;
    return (await promisify(execFile)('bash', ['-c', script], { env: { ...this.#environment(), PROGRAM: program } })).stdout;
  }

  /** Adds the user root with the password "root password", and turns authentication on. */
  async enableAuth() {
    await this.run(['user', 'add', 'root'], 'root password\n');
    await this.run(['user', 'grant', 'root', 'root']);
    const { secret } = await this.api('POST', 'auth/tokens', { name: 'test', roles: ['root'] });
    await this.run(['auth', 'enable']);
    this.token = secret;
  }
}
