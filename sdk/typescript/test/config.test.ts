// The keys and values that a configuration contains.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { z } from 'zod';
import { ConfigKeys } from '../src/config.js';
import type { NestedValues } from '../src/index.js';
import { open, until } from './support.js';

interface Case {
  name: string;
  text: string;
  expiry?: 'lease' | 'ttl';
  ignored?: boolean;
  value?: unknown;
  declared?: string | number | boolean;
}

const file = new URL('../../../../test/testdata/settings.json', import.meta.url);
const table = (JSON.parse(readFileSync(file, 'utf8')) as { keys: Case[] }).keys;
const settings = table.filter(({ ignored }) => !ignored);

function byName<T>(cases: Case[], valueOf: (one: Case) => T): Record<string, T> {
  return Object.fromEntries(cases.map((one) => [one.name, valueOf(one)]));
}

function flatten(nested: NestedValues, path = ''): [string, unknown][] {
  return Object.entries(nested).flatMap(([name, value]): [string, unknown][] =>
    value?.constructor === Object ? flatten(value as NestedValues, `${path}${name}/`) : [[path + name, value]]);
}

test('the table of all readers', async () => {
  await using client = open({ onError: () => undefined });
  const lease = await client.lease({ ttlMs: 600_000 });
  const early = await client.config('table/');
  for (const { name, text, expiry } of [...table].reverse()) {
    const key = name.replace('{lease}', lease.id).replace('{decimal lease}', BigInt(`0x${lease.id}`).toString());
    await client.put(`table/${key}`, text, expiry && { lease: { lease: lease.id }, ttl: { ttlMs: 600_000 } }[expiry]);
  }
  const texts = byName(settings, ({ text }) => text);
  assert.deepEqual((await client.config('table/')).value, texts);
  await until(() => table[0]!.name in early.value);
  assert.deepEqual(early.value, texts);

  const untyped = await client.config('table/', undefined, { nested: true });
  assert.deepEqual(Object.fromEntries(flatten(untyped.value)), byName(settings, ({ value }) => value));

  const typed = settings.filter((one) => 'declared' in one);
  const model = z.object(byName(typed, ({ declared }) => z[typeof declared as 'string']()));
  const config = await client.config('table/', (values) => model.parse(values), { nested: true });
  assert.deepEqual(config.value, byName(typed, ({ declared }) => declared));
});

test('a model that accepts the file accepts its keys', async () => {
  await using client = open();
  const texts = { empty: '', password: '1234', version: '1.0' };
  for (const [name, text] of Object.entries(texts)) await client.put(`model/${name}`, text);
  const model = z.object({ empty: z.coerce.string(), password: z.string(), version: z.coerce.string() });
  const parse = (values: NestedValues) => {
    const { data, error } = model.safeParse(values);
    if (error) throw new Error('invalid settings', { cause: error });
    return data;
  };
  assert.deepEqual((await client.config('model/', parse, { nested: true })).value, texts);
});

test('missing settings', async () => {
  const warnings: unknown[] = [];
  await using client = open({ onError: (error) => warnings.push(error) });
  const config = await client.config('missing/');
  assert.equal(warnings.length, 1);
  await client.put('missing/port', '1');
  await until(() => config.value.port);
  await client.delete('missing/port');
  await until(() => !config.value.port);
  await client.put('missing/port', '1');
  await client.put('missing/host', 'a');
  await client.deletePrefix('missing/');
  await until(() => config.error);
  assert.deepEqual(config.value, { port: '1', host: 'a' });
});

test('the last key is missing after a reset', () => {
  for (const [revision, position, lost] of [[9, '9@a', false], [9, '9@b', true], [1, '1@a', true]] as const) {
    const keys = new ConfigKeys('app/');
    keys.update({ reset: true, revision: 5, events: [{ type: 'put', key: 'app/flag', value: 'on', mod_revision: 5 }] }, '5@a');
    keys.update({ reset: true, revision, events: [] }, position);
    assert.equal(keys.lost, lost, position);
  }
});

test('a prefix without a slash', async () => {
  const warnings: unknown[] = [];
  await using client = open({ onError: (error) => warnings.push(error) });
  await client.put('slashless/port', '1');
  await client.config('slashless');
  assert.equal(warnings.length, 1);
});
