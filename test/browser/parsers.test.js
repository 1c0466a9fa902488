// The rules for durations, times, names and secrets. These tests need no browser.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { show, showText, toBytes } from '../../internal/server/console/ui/core/bytes.js';
import { number } from '../../internal/server/console/ui/core/format.js';
import { looksSecret, markSecretKeys } from '../../internal/server/console/ui/core/secrets.js';
import { durationProblem, parsePastTime } from '../../internal/server/console/ui/core/times.js';

process.env.TZ = 'Europe/Paris';

/** Returns all sequences of up to length parts. */
const sequences = (parts, length) =>
  (length === 0 ? [''] : ['', ...sequences(parts, length - 1).flatMap((start) => parts.map((part) => start + part))]);

test('a duration needs a unit', () => {
  for (const text of ['', '1d12h', '1.5h', ' 90s ', '5µs', '2 weeks']) assert.equal(durationProblem(text), '', text);
  for (const text of ['30', '0', '0s', '-1s', '1h30', '1,5h', 'h']) assert.ok(durationProblem(text), text);
  for (const text of sequences([...'10.d +'], 5)) assert.ok(durationProblem(`${text}1`), text);
});

test('a time must exist, and is local unless it has a zone', () => {
  const results = {
    '1d': /^1d$/, '2026-01-31': /01-30T23:00:00Z/, '2026-07-01 12:00': /07-01T10:00:00Z/, '2026-10-25 02:30 +01:00': /T02:30:00\+01:00/,
    30: /unit/, '01/02/2026': /unit/, '2026-02-30': /not exist/, '2026-02-30T00:00Z': /not exist/, '2026-13-01': /not exist/,
    '2026-03-29 02:30': /not exist/, '2026-10-25 02:30': /T00:30:00Z/, '2027-01-01': /past/,
  };
  for (const [text, want] of Object.entries(results)) {
    const { param, problem } = parsePastTime(text, Date.parse('2026-12-01'));
    assert.match(param ?? problem, want, text);
  }
});

test('different keys look different', () => {
  const parts = [...['e', 'é', '\u0301', ' ', '\u00a0', '\u3164', '\ufe0f', '\\', 'x20', 'xff', 'u{a0}'].map(toBytes), '\xff'];
  const keys = sequences(parts, 4);
  const rendered = (key) => show(key).normalize().replace(/\p{Default_Ignorable_Code_Point}/gu, '').replace(/\s+/g, ' ').trim();
  assert.equal(new Set(keys.map(rendered)).size, keys.length);
  assert.equal(showText('pr\u043ed'), 'pr\\u{43e}d');
  for (const text of ['café au lait', 'app/ключ', '設定/a', 'C:\\temp', 'हिन्दी']) assert.equal(showText(text), text);
});

test('marked keys are secret', () => {
  markSecretKeys('^vault/');
  assert.ok(looksSecret('vault/a') && !looksSecret('app/vault/a'));
  markSecretKeys('');
  assert.ok(!looksSecret('vault/a'));
});

test('the usual secrets are recognized', () => {
  const names = ['tls.key', 'DB_PWD', 'db_pass', 'dbPass', 'passWord', 'authtoken', 'tokens/ci', 'STRIPE_KEY', 'apiKey', 'ssh/id_rsa'];
  for (const name of names) assert.ok(looksSecret(`app/${name}`), name);
  const values = ['-----BEGIN EC PRIVATE KEY-----', '{"db":{"password":"x"}}', 'a: 1\napi_key: x', 'DB_PWD=x', 'redis://:x@db', '<pass>x'];
  for (const value of values) assert.ok(looksSecret('a', value), value);
  for (const text of ['tokenizer', 'bypass', 'keyboard', 'key', 'max_tokens', 'http://db:80/a@b', 'a'.repeat(1 << 21)]) {
    assert.ok(!looksSecret(`app/${text}`, `${text}=1`), text.slice(0, 20));
  }
});

test('numbers have the English format', () => {
  for (const n of [0, 0.05, 999, 1000, -123, -123456, 1234.5678, 999.9999, Number.MAX_SAFE_INTEGER]) {
    assert.equal(number(n), n.toLocaleString('en-US'));
  }
});
