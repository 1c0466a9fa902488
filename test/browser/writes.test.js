// A button changes only what its dialog shows. 'make check SUITE=console' runs this file.

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { click, confirm, dialog, logInWithToken, openPage, see, startCluster, typeInLine, visit, withModules } from './browser.js';
import { eventually } from './cluster.js';

const choose = (page, text) => page.locator('[type=file]').setInputFiles({ name: 'f', mimeType: 'text/plain', buffer: Buffer.from(text) });

async function createAgain(cluster) {
  await cluster.members[0].kill();
  rmSync(join(cluster.directory, 'n1'), { recursive: true });
  cluster.members[0].start();
  await eventually(() => cluster.api('GET', 'keys?limit=1'));
}

/** Holds the requests for an address until the returned function is called. */
async function hold(page, address, method = 'GET') {
  let release;
  const released = new Promise((resolve) => (release = resolve));
  await page.route(address, (route) => (route.request().method() === method ? released.then(() => route.fallback()) : route.fallback()));
  return release;
}

test('no dialog changes a key that has the same revision in a new cluster', async (t) => {
  const cluster = await startCluster(t);
  const { revision } = await cluster.put('p/a', 'old');
  const dialogs = {
    'Replace value': ['keys?key=p/a', 'Upload', 'file'], 'Delete key': ['keys?key=p/a', 'Delete'],
    'Import keys': ['keys', 'Import', '{"key":"p/a","value":"file"}'], 'Delete keys': ['keys?prefix=p/', 'Delete prefix'],
    'Delete 1 key': ['history', `Undo revision ${revision}`],
  };
  const pages = [];
  for (const [verb, [address, button, file]] of Object.entries(dialogs)) {
    const page = await openPage(t, `${cluster.url}/ui/#/${address}`);
    await click(page, button);
    if (file) await choose(page, file);
    await dialog(page).getByRole('button', { name: verb, disabled: false }).waitFor();
    for (const path of ['cluster/status', 'auth/self']) { // the page does not notice the restart
      const json = await cluster.api('GET', path);
      await page.route(`**/${path}`, (route) => route.fulfill({ json }));
    }
    pages.push([page, verb]);
  }
  await createAgain(cluster);
  assert.equal((await cluster.put('p/a', 'theirs')).revision, revision);
  for (const [page, verb] of pages) {
    await click(dialog(page), verb);
    await see(dialog(page), 'another cluster');
    await page.unrouteAll();
    await see(page, 'Another cluster now responds');
    await page.getByRole('dialog').waitFor({ state: 'detached' });
  }
  assert.equal((await cluster.get('p/a')).mod_revision, revision);
});

test('the editor does not overwrite a key that has the same revision in a new cluster', async (t) => {
  const cluster = await startCluster(t);
  const { revision } = await cluster.put('a', '1\n2\n3');
  const page = await openPage(t, `${cluster.url}/ui/#/keys?key=a&edit`);
  await typeInLine(page, 0, ' mine');
  await createAgain(cluster);
  assert.equal((await cluster.put('a', '1\n2\n3 theirs')).revision, revision);
  await see(page, 'Another client has changed this key');
  for (const want of ['1\n2\n3 theirs', '1 mine\n2\n3 theirs']) {
    await page.keyboard.press('Control+s');
    await confirm(page, 'Save');
    assert.equal((await cluster.get('a')).value, want);
  }
});

test('a prefix is not deleted with a key that is newer than the preview, even by a double click', async (t) => {
  const cluster = await startCluster(t);
  await cluster.put('p/a', '1');
  const page = await openPage(t, `${cluster.url}/ui/#/keys?prefix=p/`);
  await click(page, 'Delete prefix');
  await see(dialog(page), '1 key');
  await cluster.put('p/late', '2');
  await click(dialog(page), 'Delete keys');
  await see(dialog(page), 'p/late');
  await see(dialog(page), 'this attempt changed nothing');
  await dialog(page).getByRole('button', { name: 'Delete keys' }).hover();
  await page.mouse.down({ clickCount: 2 });
  await page.mouse.up({ clickCount: 2 });
  assert.match(await dialog(page).innerText(), /this attempt changed nothing/);
  assert.equal((await cluster.api('GET', 'keys?prefix=p/')).keys.length, 2);
  await confirm(page, 'Delete keys');
  await see(page, 'Deleted 2 keys');
});

test('a lease is not revoked with a key that the dialog does not show yet', async (t) => {
  const cluster = await startCluster(t);
  const lease = (await cluster.run(['lease', 'grant', '1h'])).trim();
  const page = await openPage(t, `${cluster.url}/ui/#/leases`);
  await click(page, `Revoke ${lease}`);
  await see(dialog(page), 'This deletes 0 keys');
  const release = await hold(page, '**/v1/leases');
  await cluster.put('late', 'v', `&lease=${lease}`);
  await click(dialog(page), 'Revoke lease');
  release();
  await see(dialog(page), 'nothing was revoked');
  await see(dialog(page), 'late');
  await confirm(page, 'Revoke lease');
});

test('a change that ends after its dialog was closed reports its error, and closes no other dialog', async (t) => {
  const cluster = await startCluster(t);
  await cluster.put('a', '1');
  const page = await openPage(t, `${cluster.url}/ui/#/keys?key=a`);
  for (const conflict of [true, false]) {
    const release = await hold(page, '**/v1/keys?key=a', 'PUT');
    await click(page, 'Upload');
    await choose(page, 'file');
    await click(dialog(page), 'Replace value');
    await page.keyboard.press('Escape');
    await click(page, 'Delete');
    if (conflict) await cluster.put('a', 'theirs');
    release();
    await see(page, conflict ? 'Replace the value with a file: the key has changed' : 'Saved as revision');
    await see(page.getByLabel('Value', { exact: true }), conflict ? 'theirs' : 'file');
    await click(dialog(page), 'Cancel');
  }
});

test('the editor recognizes its own lost save, keeps the notice of an overlap, and marks errors', async (t) => {
  const cluster = await startCluster(t);
  await cluster.put('a', '1\n2\n3');
  const page = await openPage(t, `${cluster.url}/ui/#/keys?key=a&edit`);
  await typeInLine(page, 0, 'x');
  await page.route('**/v1/keys?key=a', (route) =>
    (route.request().method() === 'PUT' ? route.fetch().then(() => route.abort()) : route.fallback()));
  await click(page, 'Review and save');
  await click(dialog(page), 'Save');
  await see(dialog(page), 'Check whether the change was made');
  await confirm(page, 'Save');
  await see(page, 'The key already has your text');
  await page.getByRole('link', { name: 'Done' }).waitFor();
  await see(page.locator('.key-facts'), String((await cluster.get('a')).mod_revision));

  await typeInLine(page, 0, ' mine');
  for (const value of ['theirs\n2\n3', 'theirs\n2\n4']) {
    const { revision } = await cluster.put('a', value);
    await click(page, 'Merge');
    await see(page, `Current value, revision ${revision}`);
    await see(page, 'overlaps with yours');
  }
  await page.getByLabel('Format').selectOption('json');
  assert.equal(await page.locator('.cm-problemLine .cm-problem').first().textContent(), 'x');
});

test('an import names replaced TTLs and repeated keys', async (t) => {
  const cluster = await startCluster(t);
  await cluster.put('a', 'same', '&ttl=1h');
  const page = await openPage(t, `${cluster.url}/ui/#/keys`);
  await click(page, 'Import');
  await choose(page, '{"key":"a","value":"same"}\n{"key":"b","value":"1"}\n{"key":"b","value":"2","ttl_ms":600000}');
  for (const text of ['removes the TTL of 1 key: a', 'sets the TTL of 1 key: b', 'several lines for 1 key: b']) await see(page, text);
  await confirm(page, 'Import keys');
  assert.deepEqual([(await cluster.get('a')).ttl_ms, (await cluster.get('b')).value], [undefined, '2']);
});

test('views show small values after a large one, each CR, and no revoked secret', async (t) => {
  const cluster = await startCluster(t);
  const writes = [['a', 'first'], ['b', 'x'.repeat(600_000)], ['c', 'one\r\n'], ['c', 'two\r\n']];
  for (const [key, value] of writes) await cluster.put(key, value);
  const page = await openPage(t, `${cluster.url}/ui/#/keys`);
  await page.getByRole('table').waitFor();
  assert.deepEqual(await page.locator('td[data-name=Value]').allTextContents(), ['first', '…', 'two ']);
  await visit(page, '#/keys?key=c&tab=history');
  for (const text of ['one␍', 'two␍']) await see(page.getByLabel('Difference'), text);

  await visit(page, '#/permissions');
  await click(page, 'New token');
  await page.getByLabel('Name').fill('web');
  await page.getByLabel('Prefix').fill('a');
  await confirm(page, 'Create token');
  await click(page, 'Revoke web');
  await see(page, 'Copy the new token now');
  await confirm(page, 'Revoke token');
  await page.getByText('Copy the new token now').waitFor({ state: 'detached' });
});

test('commands name the default address, and break only the chosen holder', async (t) => {
  const cluster = await startCluster(t);
  for (const owner of ['first', 'second']) await cluster.api('POST', `locks/pool?ttl=1h&slots=2&owner=${owner}`);
  const page = await openPage(t, `${cluster.url}/ui/#/locks`);
  await page.getByRole('row').filter({ hasText: 'first' }).getByRole('button').click();
  await cluster.shell(await dialog(page).locator('.command code').first().textContent());
  assert.equal((await cluster.api('GET', 'locks/pool')).locks.length, 1);

  await withModules(page);
  assert.equal(await page.evaluate(async (base) => {
    const [{ concord }, session] = await Promise.all(['commands', 'session'].map((name) => import(`${base}/ui/core/${name}.js`)));
    await session.refreshCluster();
    history.replaceState(null, '', '/proxy/ui/');
    session.ownMember().client_addrs = ['127.0.0.1:2379'];
    const line = concord('del', ['a']);
    history.replaceState(null, '', '/ui/');
    return line;
  }, cluster.url), 'concord del a --endpoints 127.0.0.1:2379');
});

test('a token sees all services of its prefixes, also with the commands', async (t) => {
  const cluster = await startCluster(t);
  for (const name of ['team-a', 'team-b', 'web', 'other']) {
    await cluster.api('PUT', `services/${name}/${name}-1?ttl=1h`, { address: '127.0.0.1', port: 1 });
  }
  await cluster.enableAuth();
  const permissions = ['team-', 'web/'].map((name) => ({ access: 'read', prefix: `_concord/services/${name}` }));
  const page = await openPage(t, `${cluster.url}/ui/#/services`);
  await logInWithToken(page, (await cluster.api('POST', 'auth/tokens', { name: 'team', permissions })).secret);
  await see(page, '1 of 1 up');
  assert.deepEqual(await page.locator('tbody a').allTextContents(), ['team-a', 'team-b', 'web']);
  for (const line of await page.locator('.page-foot code').allTextContents()) {
    assert.match(await cluster.shell(line), /team-a-1[^]*team-b-1[^]*web-1/);
  }
});
