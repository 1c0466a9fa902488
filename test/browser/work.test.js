// The daily work on settings: the table of keys, copies and renames, TTLs and messages.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import {
  click, commandsOf, confirm, dialog, editInTable, logInWithToken, openPage, see, startCluster, typeInLine, visit,
} from './browser.js';
import { eventually } from './cluster.js';
import { addJob } from './sample.js';

const putAll = (cluster, keys) => cluster.api('POST', 'txn', { then: Object.entries(keys).map(([put, value]) => ({ put, value })) });
const lastRecord = async (cluster) => (await cluster.api('GET', 'history?limit=1')).records[0];
const names = (page) => page.locator('td[data-name=Key] a').allTextContents();

/** Returns the keys of a folder as NAME=VALUE, with a star for a TTL. */
async function contentOf(cluster, prefix) {
  const { keys } = await cluster.api('GET', `keys?prefix=${prefix}`);
  return keys.map(({ key, value, ttl_ms: ttl }) => `${key.slice(prefix.length).replace(/jobs\/.*/, 'job')}=${value}${ttl ? '*' : ''}`);
}

async function chooseTarget(page, mode, target) {
  await click(page, mode);
  await dialog(page).getByLabel('Target').fill(target);
  await see(dialog(page), /\d differences?/);
}

test('a person takes some differences from one folder to another', async (t) => {
  const cluster = await startCluster(t);
  await putAll(cluster, {
    'staging/pool': '50', 'staging/host': 'test', 'staging/same': '1', 'staging/new': 'on', 'staging/password': 'sesame',
    'prod/pool': '5', 'prod/host': 'live', 'prod/same': '1', 'prod/old': 'x', 'prod/kept': 'y',
  });
  const page = await openPage(t, `${cluster.url}/ui/#/keys?prefix=prod/`);
  await chooseTarget(page, 'Compare', 'staging/');
  await click(dialog(page), 'Swap');
  await see(dialog(page), '5 → 50');
  assert.ok(await dialog(page).getByRole('button', { name: 'Copy', exact: true }).isDisabled());
  assert.doesNotMatch(await dialog(page).innerText(), /sesame/);
  for (const label of ['Take prod/pool', 'Take prod/new', 'Delete prod/old']) await page.getByLabel(label).check();
  assert.deepEqual(await commandsOf(dialog(page)), []);
  await page.getByLabel('Message').fill('Größerer Pool');

  for (const key of ['staging/late', 'prod/pool']) {
    await cluster.put(key, '6');
    await click(dialog(page), 'Copy 2 keys, delete 1');
    await see(dialog(page), key === 'prod/pool' ? '6 → 50' : 'prod/late');
    await see(dialog(page), 'this attempt changed nothing');
  }
  assert.equal(await page.getByLabel('Take prod/pool').isChecked(), false);
  await page.getByLabel('Take prod/pool').check();
  await confirm(page, 'Copy 2 keys, delete 1');
  assert.deepEqual(await contentOf(cluster, 'prod/'), ['host=live', 'kept=y', 'new=on', 'pool=50', 'same=1']);
  const { author, total } = await lastRecord(cluster);
  assert.deepEqual([author.message, total], ['Größerer Pool', 3]);
});

for (const mode of ['Copy', 'Rename']) {
  test(`${mode} has the result of its command, and skips the keys of running programs`, async (t) => {
    const cluster = await startCluster(t);
    const { id } = await cluster.api('POST', 'leases?ttl=1h');
    for (const root of ['console', 'shell']) {
      const keys = { "a/it's ü": '1', 'a/same': '1', 'a/differs': '2', 'a/held': '1', 'b/same': '1', 'b/differs': '3', 'b/extra': '4' };
      await putAll(cluster, Object.fromEntries(Object.entries(keys).map(([key, value]) => [`${root}/${key}`, value])));
      await cluster.put(`${root}/a/freeze`, 'on', '&ttl=1h');
      await cluster.put(`${root}/a/run.once-per`, 'ran');
      await cluster.put(`${root}/b/held`, 'worker', `&lease=${id}`);
      await addJob(cluster, `${root}/a/mail`, 'hello');
    }
    const expiry = (await cluster.get('console/a/freeze')).expires;
    const page = await openPage(t, `${cluster.url}/ui/#/keys?prefix=console/a/`);
    await chooseTarget(page, mode, 'console/b/');
    for (const text of ['skips 3 keys', 'console/a/mail/jobs/', 'source also applies to 1 key']) await see(dialog(page), text);
    assert.equal(await dialog(page).locator('footer button').last().isDisabled(), mode === 'Rename');
    for (const label of ['Take console/b/differs', 'Delete console/b/extra']) await page.getByLabel(label).check();
    const [line] = await commandsOf(dialog(page));
    await confirm(page, `${mode} ${mode === 'Copy' ? 3 : 4} keys, delete 1`);
    await cluster.shell(line.replaceAll('console/', 'shell/'));
    assert.deepEqual(await contentOf(cluster, 'console/b/'), ['differs=2', 'freeze=on*', 'held=worker', "it's ü=1", 'same=1']);
    assert.deepEqual(await contentOf(cluster, 'console/'), await contentOf(cluster, 'shell/'));
    assert.ok(Math.abs((await cluster.get('console/b/freeze')).expires - expiry) < 2000);
    await see(page.getByRole('heading', { level: 2 }), mode === 'Copy' ? 'a/' : 'b/');
  });
}

test('a rename obeys the limit, the schema and the permissions, and can be undone', async (t) => {
  const cluster = await startCluster(t, 1, ['--max-txn-ops', '6']);
  await putAll(cluster, { 'app/a': 'text', 'app/b': '', 'app/c': '', 'app/d': '', 'shared/x': '1' });
  await cluster.api('PUT', 'cluster/schemas', { prefix: 'app/', document: '{"properties":{"port":{"type":"integer"}}}' });
  await cluster.enableAuth();
  const permissions = [{ access: 'readwrite', prefix: 'app' }, { access: 'read', prefix: 'shared/' }];
  const page = await openPage(t, `${cluster.url}/ui/#/keys?prefix=app/`);
  await logInWithToken(page, (await cluster.api('POST', 'auth/tokens', { name: 'ann', permissions })).secret);
  await click(page, 'Rename');
  const refusals = {
    'app2/': 'One transaction holds 3 keys', 'app/old/': 'must not contain', 'other/': 'may not read', 'shared/': 'may not change',
    app2: 'ends with /',
  };
  for (const [target, text] of Object.entries(refusals)) {
    await page.getByLabel('Target').fill(target);
    await see(dialog(page), text);
    assert.ok(await dialog(page).locator('footer button').last().isDisabled(), target);
  }
  await page.keyboard.press('Escape');
  await click(page, 'a', 'link');
  await chooseTarget(page, 'Rename', 'app/port');
  await see(dialog(page), 'The schema rejects this change');
  await page.getByLabel('Target').fill('app/e');
  await confirm(page, 'Rename 1 key');
  await see(page.getByLabel('Value', { exact: true }), 'text');
  await cluster.run(['undo', String((await lastRecord(cluster)).revision)]);
  assert.deepEqual(await contentOf(cluster, 'app/'), ['a=text', 'b=', 'c=', 'd=']);
});

test('the table pages through a folder and a search, and names the authors', async (t) => {
  const cluster = await startCluster(t);
  await cluster.enableAuth();
  const all = Array.from({ length: 120 }, (_, i) => String(i).padStart(3, '0'));
  await putAll(cluster, Object.fromEntries(all.map((name) => [`k/${name}`, `value ${name}`])));
  const page = await openPage(t, `${cluster.url}/ui/`);
  await logInWithToken(page, cluster.token);
  cluster.token = (await cluster.api('POST', 'auth/tokens', { name: 'bob', roles: ['root'] })).secret;
  await cluster.put('k/119', 'value by a colleague');
  await cluster.put('k/118', `value ${'x'.repeat(600_000)}`);
  for (const [address, start] of [['prefix=k/', ''], ['q=VALUE&mode=value', 'k/']]) {
    await visit(page, `#/keys?${address}`);
    for (const [first, button] of [[0, 'Next page'], [50, 'Next page'], [100, 'Previous page'], [50, 'Next page']]) {
      await eventually(async () => assert.deepEqual(await names(page), all.slice(first, first + 50).map((name) => start + name)));
      await click(page, button, 'link');
    }
    await see(page.getByRole('row').filter({ hasText: 'value by a colleague' }), 'token:bob');
    await see(page.getByRole('row').filter({ hasText: 'value 100' }), 'token:test');
    await see(page.getByRole('row').filter({ hasText: '118' }), '…');
  }
});

test('values are edited in the table, and saved with one review and one message', async (t) => {
  const cluster = await startCluster(t);
  await putAll(cluster, { 'app/a': '1', 'app/b': '2\n', 'app/c': '3', 'app/d': '4', 'app/json': '{"a":1}', 'app/password': 'x' });
  await cluster.put('app/freeze', 'on', '&ttl=1h');
  const page = await openPage(t, `${cluster.url}/ui/#/keys?prefix=app/`);
  for (const name of ['a', 'b', 'c', 'd', 'freeze']) await editInTable(page, `app/${name}`, `my ${name}`);
  assert.equal(await page.locator('button.cell').count(), 5);
  await page.getByTitle('Edit app/d').click();
  await page.keyboard.press('Escape');
  await cluster.put('app/c', 'theirs');
  await see(page.getByTitle('Edit app/c'), 'conflict');
  await click(page, 'Review and save');
  await see(dialog(page), 'app/c has changed since you began');
  await click(dialog(page), 'Discard my value');
  await see(dialog(page), 'Save 3 values');
  await page.getByLabel('Message').fill('Tuning');
  await see(dialog(page), 'The expiry remains for 1 key');
  await cluster.put('app/a', 'late');
  await click(dialog(page), 'Save');
  await see(dialog(page), 'this attempt changed nothing');
  await confirm(page, 'Save anyway');
  const saved = ['a=my a', 'b=my b\n', 'c=theirs', 'd=4', 'freeze=my freeze*', 'json={"a":1}', 'password=x'];
  assert.deepEqual(await contentOf(cluster, 'app/'), saved);
  const { author, total } = await lastRecord(cluster);
  assert.deepEqual([author.message, total], ['Tuning', 3]);
  assert.equal(await page.getByText('unsaved').count(), 0);
});

test('JSON in one line is edited and merged indented, and stored in its old form', async (t) => {
  const cluster = await startCluster(t);
  const value = (a, c) => `{"a": ${a}, "id": 9007199254740993, "b": [1,2], "c": ${c}}\n`;
  await cluster.put('k', value(1, 3));
  const page = await openPage(t, `${cluster.url}/ui/#/keys?key=k&edit`);
  await typeInLine(page, 7, '0');
  await cluster.put('k', value(2, 3));
  await click(page, 'Merge');
  await see(page, 'Your text now contains both changes');
  await click(page, 'Review and save');
  await confirm(page, 'Save');
  assert.equal((await cluster.get('k')).value, value(2, 30));
});

test('a TTL is set, changed and removed, and each change can have a message', async (t) => {
  const cluster = await startCluster(t);
  const page = await openPage(t, `${cluster.url}/ui/#/keys?new`);
  const hasMessage = async (text) => assert.equal((await lastRecord(cluster)).author.message, text);
  async function confirmWithMessage(verb) {
    await dialog(page).getByLabel('Message').fill(verb);
    await confirm(page, verb);
    await hasMessage(verb);
  }
  await page.getByLabel('Message').fill('first');
  await page.getByLabel('Value of the new key').waitFor();
  await page.getByLabel('Name').fill('a');
  await page.keyboard.press('Enter');
  await page.keyboard.type('on');
  await click(page, 'Create key');
  await see(page, 'Created a');
  await hasMessage('first');

  await click(page, 'TTL');
  await page.getByLabel('Delete after').fill('2h');
  await see(dialog(page), 'The key is permanent now');
  await confirmWithMessage('Set TTL');
  assert.equal(Math.round((await cluster.get('a')).ttl_ms / 3_600_000), 2);
  await see(page.locator('.key-facts'), 'Expires');
  await click(page, 'TTL');
  await page.getByLabel('Delete after').fill('5h');
  await cluster.shell((await commandsOf(dialog(page)))[0]);
  const { value, ttl_ms: left, mod_revision: revision } = await cluster.get('a');
  assert.deepEqual([value, Math.round(left / 3_600_000)], ['on', 5]);
  await page.keyboard.press('Escape');
  await page.locator('.key-facts div').filter({ hasText: `Revision${revision}` }).waitFor();
  await click(page, 'TTL');
  await confirmWithMessage('Remove TTL');
  assert.deepEqual(await contentOf(cluster, 'a'), ['=on']);

  await page.locator('.key-facts').getByText('Expires').waitFor({ state: 'detached' });
  await click(page, 'Delete');
  await confirmWithMessage('Delete key');
  await visit(page, '#/history');
  await click(page, `Undo revision ${(await lastRecord(cluster)).revision}`);
  await confirmWithMessage('Restore 1 key');
  await cluster.api('POST', 'locks/deploy?ttl=1h');
  await visit(page, '#/locks');
  await click(page, 'Break deploy');
  await confirmWithMessage('Break lock');
});

test('an export, an import and a deletion leave the jobs that the folder hides', async (t) => {
  const cluster = await startCluster(t);
  await cluster.put('shop/port', '80');
  await addJob(cluster, 'shop/mail', 'hello');
  const dump = await cluster.run(['dump', '--prefix', 'shop/', '-o', 'jsonl']);
  const page = await openPage(t, `${cluster.url}/ui/#/keys?prefix=shop/`);
  const [download] = await Promise.all([page.waitForEvent('download'), click(page, 'Export')]);
  assert.equal(readFileSync(await download.path(), 'utf8'), '{"key":"shop/port","value":"80"}\n');

  await click(page, 'Delete prefix');
  await see(dialog(page), 'Also delete 1 internal key');
  assert.deepEqual(await commandsOf(dialog(page)), []);
  await confirm(page, 'Delete keys');
  assert.deepEqual(await contentOf(cluster, 'shop/'), ['mail/job=hello']);
  await see(page.getByRole('table'), 'mail/jobs/');
  await click(page, 'Delete prefix');
  await see(dialog(page), 'waiting jobs never run');
  await confirm(page, 'Delete keys');

  await click(page, 'Import');
  await page.locator('[type=file]').setInputFiles({ name: 'k', mimeType: 'text/plain', buffer: Buffer.from(dump) });
  for (const text of ['it belongs to a queue', 'will be created']) await see(dialog(page), text);
  await confirm(page, 'Import keys');
  assert.equal((await contentOf(cluster, 'shop/')).some((line) => line.includes('job')), false);
});

test('the editor says that an expired key becomes permanent', async (t) => {
  const cluster = await startCluster(t);
  const { id } = await cluster.api('POST', 'leases?ttl=1h');
  await cluster.put('freeze', 'on', `&lease=${id}`);
  const page = await openPage(t, `${cluster.url}/ui/#/keys?key=freeze&edit`);
  await typeInLine(page, 0, '!');
  await cluster.api('DELETE', `leases/${id}`);
  await see(page, 'Saving creates a permanent key');
  await click(page, 'Review and save');
  await confirm(page, 'Save');
  await click(page, 'Review and save');
  await see(dialog(page), 'Saving creates a permanent key');
});

test('Ctrl-Z reverts only the own input, and Ctrl-End reaches the end of a merge', async (t) => {
  const cluster = await startCluster(t);
  const value = (pool) => `pool=${pool}\n${'x\n'.repeat(12)}end`;
  await cluster.put('a', value(5));
  const page = await openPage(t, `${cluster.url}/ui/#/keys?key=a&edit`);
  await see(page, 'pool=5');
  await cluster.put('a', value(50));
  await see(page, 'pool=50');
  await typeInLine(page, 0, ' typo');
  for (let i = 0; i < 8; i++) await page.keyboard.press('Control+z');
  await typeInLine(page, 1, 'y');
  assert.equal(await page.locator('.cm-line').first().textContent(), 'pool=50');

  await cluster.put('a', value(51));
  await click(page, 'Merge');
  await see(page, 'Nothing is saved yet');
  await typeInLine(page, 1, '');
  await page.keyboard.press('Control+End');
  await page.keyboard.type('!');
  await click(page, 'Review and save');
  await confirm(page, 'Save');
  assert.equal((await cluster.get('a')).value, `${value(51).replace('x', 'xy')}!`);
});

test('a creation and a deletion whose responses were lost are recognized', async (t) => {
  const cluster = await startCluster(t);
  const page = await openPage(t, `${cluster.url}/ui/#/keys?new&prefix=a`);
  await page.route('**/v1/keys?key=a', (route) =>
    (route.request().method() === 'GET' ? route.fallback() : route.fetch().then(() => route.abort())), { times: 1 });
  await page.getByLabel('Value of the new key').fill('1');
  await click(page, 'Create key');
  await see(page, 'Check whether the change was made');
  await click(page, 'Create key');
  await see(page, 'a already exists with this value');
  await click(page, 'Delete');
  await cluster.api('DELETE', 'keys/a');
  await confirm(page, 'Delete key');
  await see(page, 'a no longer exists');
});

test('the readers of a folder show a waiting instance, and dialogs name the programs', async (t) => {
  const cluster = await startCluster(t);
  await cluster.put('app/port', '80');
  const reports = { waits: { rejected: 0, reason: 'waiting for its turn' }, rejects: { rejected: 2, reason: 'bad port' }, runs: {} };
  const report = () => Promise.all(Object.entries(reports).map(([instance, state]) =>
    cluster.api('PUT', `readers?id=${instance}`, { name: 'web', instance, prefixes: ['app/'], revision: 1, ...state })));
  const page = await openPage(t, `${cluster.url}/ui/#/keys?prefix=app/`);
  await see(page, 'port');
  await report();
  await see(page, 'bad port');
  const states = await page.locator('td[data-name="Newer change"]').allTextContents();
  assert.deepEqual(states, ['rejected 2 bad port', 'waiting for its turn', '–']);
  await report();
  await chooseTarget(page, 'Rename', 'web/');
  await see(dialog(page), 'This change reaches 1 running program: web');
});

test('the page is calm, and its sidebar agrees with the headline', async (t) => {
  const cluster = await startCluster(t, 3);
  await cluster.api('PUT', 'services/web/only?ttl=1h', { address: '127.0.0.1', port: 1 });
  await addJob(cluster, 'mail', 'x', 'dead');
  const page = await openPage(t, cluster.url);
  await see(page.locator('.verdict'), '1 queue needs attention');
  await see(page.locator('.side-health'), 'Needs attention');
  assert.equal(await page.getByRole('button', { name: /^(Demote|Remove|Make leader)/ }).count(), 0);
  assert.equal(await page.getByText('concord cluster status').first().isVisible(), false);
  await page.getByText('Shell commands').last().click();
  await see(page.locator('.page-foot'), 'concord cluster status');
  await click(page, 'Manage members');
  await see(page, 'concord cluster remove NAME');
  assert.match(await page.getByRole('button', { name: 'Demote: n2' }).getAttribute('class'), /risky/);

  await visit(page, '#/services?name=web');
  await see(page.locator('.page-foot'), 'concord service ls');
  await click(page, 'Disable only');
  await see(dialog(page), 'the last healthy instance');
});
