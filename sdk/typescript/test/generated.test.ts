// A client that is generated from api/openapi.yaml, without this library. ESLint forbids casts in
// this file.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import createClient from 'openapi-fetch';
import type { paths } from '../src/openapi.js';
import { address, keys } from './support.js';

const token = readFileSync(`${keys}/root.token`, 'utf8').trim();
const api = createClient<paths>({ baseUrl: `https://${address}`, headers: { Authorization: `Bearer ${token}` } });

test('a generated client writes and reads keys', async () => {
  const path = { key: 'generated/level' };
  const written = await api.PUT('/v1/keys/{key}', {
    params: { path, header: { 'Content-Type': 'application/vnd.concord.value+json' } },
    body: { value: 'info' },
  });
  const { data } = await api.GET('/v1/keys/{key}', { params: { path, header: { Accept: 'application/json' } } });
  assert.deepEqual([data?.value, data?.mod_revision], ['info', written.data?.revision]);
  const list = await api.GET('/v1/keys', { params: { query: { prefix: 'generated/' } } });
  assert.deepEqual(list.data?.keys.map(({ key, value }) => [key, value]), [[path.key, 'info']]);
});

test('a generated client registers and finds instances', async () => {
  const path = { instance: 'generated' };
  await api.PUT('/v1/services/{instance}', { params: { path }, body: { address: '127.0.0.1', port: 80 } });
  const { data } = await api.GET('/v1/services/{instance}', { params: { path } });
  assert.equal(data?.instances[0]?.port, 80);
  const body = { address: '127.0.0.1', port: 80, check: { url: 'invalid' } };
  assert.equal((await api.PUT('/v1/services/{instance}', { params: { path }, body })).error?.code, 'invalid_argument');
});
