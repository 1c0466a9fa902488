// Saving changes only what the user has changed: line ends and byte order marks.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { click, confirm, openPage, see, startCluster, typeInLine, visit, withModules } from './browser.js';

const seed = Number(process.env.SEED ?? 1);

async function save(page, cluster, key) {
  await click(page, 'Review and save');
  await confirm(page, 'Save');
  return (await cluster.get(key)).value;
}

/** The stored value, the keys to press, and the saved value. An array is pasted. */
const edits = [
  ['\ufeffa: 1\r\nb: 2\r\n', ['#', 'Enter'], '\ufeff#\r\na: 1\r\nb: 2\r\n'],
  ['\ufeffa', [['x']], '\ufeffxa'],
  ['\ufeffa\r\nb', ['Control+a', 'z', 'Enter', 'y'], '\ufeffz\r\ny'],
  ['a\r\nb\r\nc\nd', ['End', 'X', 'Enter', 'Y'], 'aX\r\nY\r\nb\r\nc\nd'],
  ['a\rb\r', ['End', 'Enter', 'c'], 'a\rc\rb\r'],
  ['a\rb\nc', ['ArrowDown', 'Enter'], 'a\r\r\nb\nc'],
  ['a\r\nb', [['1\n2\r3\r\n']], '1\r\n2\r\n3\r\na\r\nb'],
  ['\ufeffa\r\nb\nc\rd', ['Control+a', ['\ufeffa\nb\nc\nd!']], '\ufeffa\r\nb\nc\rd!'],
  ['a\r\nb\nc\rd', ['End', 'Shift+ArrowDown', 'Delete'], 'a\r\nc\rd'],
  ['a\r\nb\nc\rd', ['Alt+ArrowDown'], 'b\na\r\nc\rd'],
  ['a\r\nb\nc\rd', ['Control+a', 'Delete', 'Control+z', 'Control+Home', '!'], '!a\r\nb\nc\rd'],
];

test('edits keep the byte order mark and the line ends', async (t) => {
  const cluster = await startCluster(t);
  const page = await openPage(t, cluster.url, { permissions: ['clipboard-read', 'clipboard-write'] });
  const saved = [];
  for (const [i, [value, keys]] of edits.entries()) {
    await cluster.put(`k${i}`, value);
    await visit(page, `#/keys?key=k${i}&edit`);
    await page.getByRole('heading', { name: `k${i}` }).waitFor();
    await page.getByRole('textbox', { name: 'Edit the value' }).press('Control+Home');
    for (const key of keys) {
      if (Array.isArray(key)) await page.evaluate((text) => navigator.clipboard.writeText(text), key[0]);
      await page.keyboard.press(Array.isArray(key) ? 'Control+v' : key);
    }
    saved.push(await save(page, cluster, `k${i}`));
  }
  assert.deepEqual(saved, edits.map(([, , want]) => want));
  await click(page, 'Done', 'link');
  await see(page, 'mixed line ends');
});

for (const width of [1360, 390]) {
  test(`a merge keeps the line ends of the other client: ${width} pixels`, async (t) => {
    const cluster = await startCluster(t);
    await cluster.put('a', 'x\n1\n2\n3\ny');
    const page = await openPage(t, `${cluster.url}/ui/#/keys?key=a&edit`, { viewport: { width, height: 780 } });
    await typeInLine(page, 0, ' mine');
    await typeInLine(page, 4, ' mine');
    await cluster.put('a', '\ufeffx theirs\r\nnew\rnewer\n1\r\n2\r3\ny');
    await click(page, 'Merge');
    await page.getByRole('button', { name: 'Take their lines' }).first().press('Enter');
    assert.equal(await save(page, cluster, 'a'), '\ufeffx theirs\r\nnew\rnewer\n1\r\n2\r3\ny mine');
  });
}

/** Edits random values in the real editor. Returns the cases in which a property does not hold. */
async function inPage(state) {
  const [{ Code }, { html, render }, { EditorView }] = await Promise.all(['editor/code', 'lib/preact', 'lib/codemirror']
    .map((path) => import(new URL(`${path}.js`, location.href).href)));
  const random = (n) => (state = (state * 48271) % 2147483647) % n;
  const pick = (list) => list[random(list.length)];
  const [allEnds, lineEnd] = [['\n', '\r\n', '\r'], /\r\n?|\n/g];
  let count = 0;
  const lines = (ends) =>
    Array.from({ length: 1 + random(6) }, () => (random(4) ? `<${count++}>` : '') + pick(ends)).join('') + pick(['', 'z']);
  const endsByLine = (text) => new Map([...text.matchAll(/(?<=^\ufeff?|[\r\n])(<\d+>)(\r\n?|\n)/g)].map(([, line, end]) => [line, end]));
  const failures = [];
  for (let round = 0; round < 60; round++) {
    const original = pick(['', '\ufeff']) + lines(pick([allEnds, allEnds, ['\n'], ['\r\n'], ['\r']]));
    const host = document.body.appendChild(document.createElement('div'));
    let stored = original;
    render(html`<${Code} text=${original} format="text" label="Test" onText=${(text) => (stored = text)} />`, host);
    const view = EditorView.findFromDOM(host.firstChild.shadowRoot.querySelector('.cm-editor'));
    const send = (event) => view.contentDOM.dispatchEvent(event);
    const press = (key, more) => send(new KeyboardEvent('keydown', { key, cancelable: true, ...more }));
    function paste(text) {
      const clipboardData = new DataTransfer();
      clipboardData.setData('text/plain', text);
      send(new ClipboardEvent('paste', { clipboardData, cancelable: true }));
    }
    const actions = {
      type: () => view.dispatch(view.state.replaceSelection('x'), { userEvent: 'input.type' }),
      enter: () => press('Enter'),
      backspace: () => press('Backspace'),
      deleteLine: () => press('k', { ctrlKey: true, shiftKey: true, keyCode: 75 }),
      paste: () => paste(pick(['', '\ufeff']) + lines(allEnds)),
      pasteAll() {
        press('a', { ctrlKey: true });
        paste(lines(allEnds) + view.state.doc.toString().replaceAll('\n', pick(allEnds)));
      },
      undo: () => press('z', { ctrlKey: true }),
    };
    const steps = [];
    const expect = (name, holds) => holds || failures.push({ name, original, steps: steps.join(' '), stored });
    const kinds = new Set(original.match(lineEnd));
    if (kinds.has('\r') && kinds.has('\n')) kinds.add('\r\n'); // the end of an empty line after a CR
    for (let step = 0; step < 8; step++) {
      const [anchor, name, before] = [random(view.state.doc.length + 1), pick(Object.keys(actions)), endsByLine(stored)];
      const head = random(2) ? anchor : random(view.state.doc.length + 1);
      steps.push(`${name}@${anchor}-${head}`);
      view.dispatch({ selection: { anchor, head } });
      actions[name]();
      expect('the editor shows the text', stored.replace(/^\ufeff/, '').replace(lineEnd, '\n') === view.state.doc.toString());
      expect('the byte order mark remains', stored.lastIndexOf('\ufeff') === original.lastIndexOf('\ufeff'));
      expect('no new kind of line end', (stored.match(lineEnd) ?? []).every((end) => kinds.has(end)));
      expect('unchanged lines keep their ends', [...endsByLine(stored)].every(([line, end]) => (before.get(line) ?? end) === end));
    }
    actions.type();
    const last = stored;
    for (let i = 0; i < 10; i++) actions.undo();
    expect('undo restores the value', stored === original);
    for (let i = 0; i < 10; i++) press('y', { ctrlKey: true });
    expect('redo restores the edits', stored === last);
    render(null, host);
  }
  return failures;
}

test(`random edits change no other bytes (seed ${seed})`, async (t) => {
  const cluster = await startCluster(t);
  const failures = await (await withModules(await openPage(t, cluster.url))).evaluate(inPage, seed);
  assert.deepEqual(failures.slice(0, 3), []);
});
