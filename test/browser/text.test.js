// Seeded random tests of the functions that convert a user's text. They run in the page.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { openPage, startCluster, withModules } from './browser.js';

const seed = Number(process.env.SEED ?? 1);

/** Returns the inputs for which a property does not hold, and quoted arguments with their bytes. */
async function inPage(state) {
  const paths = [
    'editor/lineends', 'editor/merge', 'editor/oneline', 'editor/syntax', 'editor/values', 'core/bytes', 'core/commands',
    'views/keys/jsonlines',
  ];
  const m = Object.assign({}, ...await Promise.all(paths.map((path) => import(new URL(`${path}.js`, location.href).href))));
  const random = (n) => (state = (state * 48271) % 2147483647) % n;
  const pieces = ['a', ' ', '\n', '\r\n', '\r', '"', "'", '\\', '{', ']', ',', ':', '$', '!', '`', '~', '=', '*', 'ü', '\ufeff', '😀'];
  const text = () => Array.from({ length: 1 + random(12) }, () => pieces[random(pieces.length)]).join('');
  const bytes = () => (random(2) ? m.toBytes(text()) : Array.from({ length: 4 }, () => String.fromCharCode(1 + random(255))).join(''));
  const [failures, quoted] = [[], []];
  const expect = (name, input, got, want) => got !== want && failures.push({ name, input, got, want });
  for (let i = 0; i < 300; i++) {
    const [base, mine, key, value] = [text(), text(), bytes(), bytes()];
    expect('merge without their changes', [base, mine], m.merge(base, mine, base).text, mine);
    expect('merge without my changes', [base, mine], m.merge(base, base, mine).text, mine);
    const around = (first, last) => `${first}\nfirst unchanged line\nsecond unchanged line\n${last}`;
    const own = m.plain(`x${base}`); // the user's lines get the line end of their place
    expect('merge of other lines', [own, mine], m.merge(around(1, 2), around(own, 2), around(1, mine)).text, around(own, mine));

    expect('line ends', base, m.storedLike(m.editable(m.toBytes(base)).text, base), base);
    const json = { [base]: [mine, {}, [], -1.5] };
    expect('indentation', json, m.indentJSON(JSON.stringify(json)), JSON.stringify(json, null, 2));
    const spaced = (object) => JSON.stringify(object, null, 1).replace(/,\n */g, ', ').replace(/\n */g, '');
    for (const write of [JSON.stringify, spaced]) {
      const form = `\ufeff${write(json)}\r\n`;
      const edited = { [mine]: [1, 2], ...json, last: { [base]: null } };
      expect('one line, unchanged', form, m.joinLike(m.spread(form), form), form);
      expect('one line, edited', [form, edited], m.joinLike(JSON.stringify(edited, null, 2), form), `\ufeff${write(edited)}\r\n`);
    }

    const line = JSON.stringify({ ...m.toField('key', key), ...m.toField('value', value) });
    const [parsed] = m.parseLines(new TextEncoder().encode(line));
    expect('import', line, parsed.key + parsed.value, key + value);
    try {
      m.parseLines(new TextEncoder().encode(line.slice(0, 1 + random(line.length)) + text() + line.slice(random(line.length))));
    } catch (error) {
      expect('error of an import', error.message, /^(line \d+: |the file is not in JSON lines)/.test(error.message), true);
    }
    quoted.push([m.quote(key), btoa(key)]);
  }
  return { failures, quoted };
}

test(`merges, imports and quotes keep the text (seed ${seed})`, async (t) => {
  const cluster = await startCluster(t);
  const { failures, quoted } = await (await withModules(await openPage(t, cluster.url))).evaluate(inPage, seed);
  assert.deepEqual(failures.slice(0, 3), []);
  const received = await cluster.shell(`printf '%s\\0' ${quoted.map(([word]) => word).join(' ')} | base64`);
  assert.deepEqual(Buffer.from(received, 'base64').toString('latin1').split('\0').slice(0, -1), quoted.map(([, bytes]) => atob(bytes)));
});
