import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { chmodSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { inspect } from 'node:util';
import { askGitHub } from '../src/github.js';
import { AccessError, Client, SettingsError, UnavailableError } from '../src/index.js';
import { address, command, keys, open, until } from './support.js';

const rootToken = readFileSync(`${keys}/root.token`, 'utf8');

function tokenFile(token: string, encoding: BufferEncoding = 'utf8'): string {
  const path = `${keys}/${randomUUID()}`;
  writeFileSync(path, `\ufeff# comment\r\n\r\n${token}\r\n`, { encoding, mode: 0o600 });
  return path;
}

function withVariables(variables: Record<string, string>): Client {
  Object.assign(process.env, variables);
  try {
    return new Client();
  } finally {
    for (const name in variables) delete process.env[name];
  }
}

test('variables', async ({ name }) => {
  const variables = { CONCORD_ENDPOINTS: address, CONCORD_CLIENT_TLS_CA: `${keys}/ca.pem` };
  for (const encoding of ['utf8', 'utf16le'] as const) {
    assert.equal(await withVariables({ ...variables, CONCORD_TOKEN_FILE: tokenFile(rootToken, encoding) }).get(name), undefined);
  }
  await assert.rejects(withVariables(variables).get(name), AccessError); // the profile has a token, but is not used
  assert.throws(() => withVariables({ ...variables, CONCORD_PROFILE: 'test' }), /both/);
});

test('invalid settings', () => {
  for (const endpoints of ['', 'localhost', 'localhost:0', 'ftp://localhost:1', 'localhost:1/v1', 'localhost:1,']) {
    assert.throws(() => new Client({ endpoints }), SettingsError);
  }
  assert.throws(() => open({ profile: 'missing' }), SettingsError);
  const file = tokenFile('x');
  chmodSync(file, 0o644);
  assert.throws(() => open({ tokenFile: file }), /chmod/);
});

test('a secret instead of its path stays out of the error', () => {
  const key = '-----BEGIN PRIVATE KEY-----\nhidden\n-----END PRIVATE KEY-----\n';
  const tlsCert = `${keys}/ca.pem`;
  for (const options of [{ tlsCert, tlsKey: key }, { tlsCert, tlsKey: Buffer.from(key) as never }, { tokenFile: 'sk_concord_hidden' }]) {
    assert.throws(() => open(options), (error) => error instanceof SettingsError && !inspect(error).includes('hidden'));
  }
});

test('missing TLS setting', async ({ name }) => {
  await assert.rejects(new Client({ endpoints: address, timeoutMs: 2000 }).get(name), /TLS/);
});

test('wrong server name', async ({ name }) => {
  await assert.rejects(open({ tlsServerName: 'other.invalid', timeoutMs: 2000 }).lock(name), /other\.invalid/);
});

test('token file of the parent', async ({ name }) => {
  const file = tokenFile(await command('token', 'create', '--prefix', 'other/', '--allow', 'read'));
  const caller = { profile: `${process.env.CONCORD_PROFILE_DIR}/test.json`, login: { token_file: file } };
  await using client = withVariables({ CONCORD_PROFILE_CALLER: JSON.stringify(caller) });
  await assert.rejects(client.get(name), AccessError);
  writeFileSync(file, rootToken);
  assert.equal(await client.get(name), undefined);
});

test('the login expires', async ({ name }) => {
  await using client = open({ user: 'root', password: 'secret' });
  const watch = await client.watch({ key: name });
  await sleep(3100);
  assert.equal(await client.put(name, ''), (await watch.next()).value?.revision);
  await assert.rejects(open({ user: 'root:wrong' }).get(name), AccessError);
});

test('JWT sources', async ({ name }) => {
  const rule = (...args: string[]) => command('issuer', 'rule', ...args);
  const flags = ['--issuer=test', '--claim=sub=web', '--role=root'];
  await rule('set', 'web', ...flags, '--ttl=3s');
  const sources = ['github:concord', 'env:TEST_JWT', `file:${tokenFile(process.env.TEST_JWT ?? '', 'utf16le')}`];
  const clients = sources.map((jwtSource) => open({ profile: 'test', jwtSource }));
  for (const client of clients) assert.equal(await client.get(name), undefined);
  await rule('set', 'later', ...flags);
  await until(async () => /^later .* 3$/m.test(await rule('ls'))); // renewals without a call
  await rule('rm', 'web');
  for (const client of clients) await client.put(name, '');
  await rule('rm', 'later');
  for (const client of clients) await assert.rejects(client.get(name), { reason: 'LOGIN_REFUSED' }).finally(() => client.close());
  await assert.rejects(open({ profile: 'test', jwtSource: `file:${tokenFile('')}`, timeoutMs: 500 }).get(name), UnavailableError);
  for (const jwtSource of ['kubernetes', 'env:MISSING', 'file:/missing']) assert.throws(() => open({ jwtSource }), SettingsError);
});

test('an outage of the JWT source is no denial', async ({ name }) => {
  const rule = ['issuer', 'rule', 'set', 'outage', '--issuer=test', '--claim=sub=web', '--role=root'];
  await command(...rule);
  const file = tokenFile(process.env.TEST_JWT ?? '');
  const client = open({ profile: 'test', jwtSource: `file:${file}` });
  const config = await client.config(`${name}/`, (values) => values);
  writeFileSync(file, '');
  await command(...rule, '--ttl=1m'); // ends the login
  await until(() => config.error);
  assert.ok(config.error instanceof UnavailableError);
  writeFileSync(file, process.env.TEST_JWT ?? '');
  await client.close();
});

test('the request to GitHub uses a proxy', async (t) => {
  const proxy = createServer().listen(0, '127.0.0.1');
  proxy.on('connect', ({ url }, socket) => socket.end(`HTTP/1.1 ${url === 'github.invalid:443' ? 407 : 500} No\r\n\r\n`));
  await once(proxy, 'listening');
  process.env.https_proxy = `127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  t.after(() => delete process.env.https_proxy && proxy.close());
  await assert.rejects(askGitHub(new URL('https://github.invalid/'), 'a'), /proxy.*407/);
});
