// The checks of the editor. These tests need no browser: Node.js has the JSON parser of Chromium.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { check } from '../../internal/server/console/ui/editor/syntax.js';

test('a YAML alias needs an earlier anchor in its document', async () => {
  for (const text of ['hosts: *example.com', 'a: *x\nb: &x 1', 'a: &x 1\n---\nb: [*x]', '*x : 1']) {
    const problem = await check('yaml', text);
    assert.match(problem?.message ?? 'valid', /has no anchor/, text);
    assert.equal(problem.at, text.indexOf('*'));
  }
  for (const text of ['', 'a: "*x"', 'a: &x {b: 1}\nc:\n  <<: *x', '&x a: *x', 'a: &x\nb: *x', '- &x [1]\n- *x']) {
    assert.equal(await check('yaml', text), undefined, text);
  }
});

test('YAML that exhausts the stack is reported in plain words', async () => {
  assert.match((await check('yaml', '['.repeat(3000))).message, /Nested too deeply/);
});

test('an unexpected token in JSON has a position', async () => {
  for (const text of ['x', '{\n"a": 1,\n"b": x\n}', '\ufeff[1,\n2,\nx]', `[${'1,\n'.repeat(1000)}x, 2]`]) {
    assert.deepEqual(await check('json', text), { message: "Unexpected token 'x'", at: text.indexOf('x') });
  }
});

test('a field must not occur twice in one JSON object', async () => {
  for (const text of ['{"a":1,"a":2}', '[{"b":{"a":1,"\\u0061" :2}}]', '{"a":{"b":"}"},"a":1}', '{"\\\\":1,"\\\\":2}']) {
    assert.match((await check('json', text))?.message ?? 'valid', /occurs twice/, text);
  }
  for (const text of ['[{"a":1},{"a":2}]', '{"a":{"a":"a"}}', '{"a":"\\"a\\":","A":1}', '{"\\"":1,"\\\\":2}']) {
    assert.equal(await check('json', text), undefined, text);
  }
});
