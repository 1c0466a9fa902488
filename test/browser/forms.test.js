// Forms guess nothing and drop nothing, and the editor shows what the user needs to see.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { click, confirm, dialog, onScreen, openPage, see, startCluster, visit } from './browser.js';
import { eventually } from './cluster.js';

const isValid = (input) => input.evaluate((element) => element.checkValidity());

test('all fields for durations have one syntax', async (t) => {
  const cluster = await startCluster(t);
  const page = await openPage(t, cluster.url);
  for (const [address, name] of [['history', 'Since'], ['history', 'Until'], ['keys?new', 'Delete after']]) {
    await visit(page, `#/${address}`);
    const input = page.getByRole('textbox', { name });
    for (const [text, valid] of [['30', false], ['1.5h', true], ['0s', false], ['2 weeks', true], ['1h30', false], ['1d12h', true]]) {
      await input.fill(text);
      await eventually(async () => assert.equal(await isValid(input), valid, `${name}: ${text}`));
    }
  }
  await page.getByLabel('Name').fill('a');
  await click(page, 'Create key');
  await see(page, 'Created a');
  assert.equal(Math.round((await cluster.get('a')).ttl_ms / 3_600_000), 36);
});

test('forms warn about input that means something else', async (t) => {
  const cluster = await startCluster(t);
  const page = await openPage(t, `${cluster.url}/ui/#/history?prefix=app/*`);
  await see(page, 'Did you mean app/?');
  await visit(page, '#/permissions');
  await click(page, 'New token');
  assert.ok(await dialog(page).getByLabel('Access').isDisabled());
  for (const [prefix, warning] of [['app/*', 'Did you mean app/?'], ['app/ ', 'ends with a space'], ['a\u00a0b', 'a\\u{a0}b']]) {
    await page.getByLabel('Prefix').fill(prefix);
    await see(page, warning);
  }
  await visit(page, '#/keys');
  await click(page, 'Import');
  const files = [
    ['[\n\t{"key": "a", "flags": 0, "value": "MQ=="}\n]', "'concord load FILE'"], ['port: 1', "'concord apply'"],
    ['{"key":"a","value":"1","ttl_ms":0}', '"ttl_ms" is 0'], ['{"key":"_concord/a","value":"1"}', 'internal data of Concord'],
  ];
  for (const [content, message] of files) {
    await page.locator('[type=file]').setInputFiles({ name: 'keys', mimeType: 'text/plain', buffer: Buffer.from(content) });
    await see(dialog(page), message);
  }
});

test('JSON in one line is compared line by line, and stored indented only on demand', async (t) => {
  const cluster = await startCluster(t);
  for (const pool of [20, 2]) await cluster.put('a', `\ufeff{"id":9007199254740993,"pool":${pool}}\r\n`);
  const page = await openPage(t, `${cluster.url}/ui/#/keys?key=a&tab=history`);
  assert.equal(await page.locator('.cm-changedLine').textContent(), '  "pool": 2');
  await click(page, 'Edit');
  await page.getByLabel('Store in one line').uncheck();
  await click(page, 'Review and save');
  await page.getByLabel('Message').fill('x'.repeat(300));
  await see(page, 'at most 250 characters instead of 300');
  await page.getByLabel('Message').fill('');
  await confirm(page, 'Save');
  assert.equal((await cluster.get('a')).value, '\ufeff{\r\n  "id": 9007199254740993,\r\n  "pool": 2\r\n}\r\n');
});

test('Ctrl-F finds text at the end of a long value', async (t) => {
  const cluster = await startCluster(t);
  await cluster.put('a', Array.from({ length: 1500 }, (_, i) => `k${i} is here`).join('\n'));
  for (const suffix of ['', '&edit', '&tab=history']) {
    const page = await openPage(t, `${cluster.url}/ui/#/keys?key=a${suffix}`);
    await see(page, 'k0 is here');
    await page.getByRole('heading', { level: 1 }).click();
    await page.keyboard.press('Control+f');
    await page.keyboard.type('k1400');
    await page.keyboard.press('Enter');
    await onScreen(page.getByText('k1400 is here'));
  }
});

test('a low window shows the editor and its button', async (t) => {
  const cluster = await startCluster(t);
  await cluster.put('app/prod/payments/config.json', '{"port":8080}');
  for (const [width, height] of [[683, 330], [390, 350], [844, 340], [375, 553]]) {
    const page = await openPage(t, `${cluster.url}/ui/#/keys?key=app/prod/payments/config.json`, { viewport: { width, height } });
    for (const [start, role, save] of [['Edit', 'button', 'Review and save'], ['New key', 'link', 'Create key']]) {
      await click(page, start, role);
      await onScreen(page.getByRole('button', { name: save }));
      await onScreen(page.locator('.cm-line').first());
      assert.ok((await page.locator('.code').boundingBox()).height > 120);
    }
  }
});
