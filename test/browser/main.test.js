// The main paths of a user. CI runs this file.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { click, confirm, dialog, logInWithToken, openPage, row, see, startCluster, typeInLine, visit } from './browser.js';
import { eventually } from './cluster.js';
import { addJob } from './sample.js';

test('a user creates, finds, deletes and restores keys', async (t) => {
  const cluster = await startCluster(t);
  const page = await openPage(t, cluster.url);
  await see(page, '1 of 1 voters');
  await click(page, 'Keys', 'link');
  await click(page, 'New key', 'link');
  await page.getByLabel('Name').fill('app/db.json');
  await page.getByLabel('Value of the new key').fill('{"port": 5432');
  await see(page, 'Create anyway');
  await page.keyboard.type('}');
  await click(page, 'Create key');
  await see(page, 'Created app/db.json');
  assert.equal((await cluster.get('app/db.json')).value, '{"port": 5432}');

  await cluster.put('app/live', 'first');
  await row(page, 'live').click();
  await see(page, 'first');
  await cluster.put('app/live', 'second');
  await see(page, 'second');

  await page.getByLabel('Kind of search').selectOption('where');
  await page.getByLabel('Search keys').fill('port > 5000');
  await page.keyboard.press('Enter');
  await see(page.getByRole('row').filter({ hasText: 'app/db.json' }), '{"port": 5432}');
  assert.equal(await page.locator('tbody tr').count(), 1);

  await visit(page, '#/keys?prefix=app/');
  const [download] = await Promise.all([page.waitForEvent('download'), click(page, 'Export')]);
  await click(page, 'Delete prefix');
  await see(dialog(page), '2 keys');
  await confirm(page, 'Delete keys');
  await see(page, 'No keys have this prefix');
  await click(page, 'Import');
  await page.locator('[type=file]').setInputFiles(await download.path());
  await see(page, '2 new keys');
  await confirm(page, 'Import keys');
  assert.equal((await cluster.get('app/live')).value, 'second');

  const { revision } = await cluster.api('DELETE', 'keys?prefix=app/');
  await visit(page, '#/history');
  await click(page, `Undo revision ${revision}`);
  await see(dialog(page), '5432');
  await confirm(page, 'Restore 2 keys');
  await see(page, `Undoes revision ${revision}`);
  assert.equal((await cluster.get('app/db.json')).value, '{"port": 5432}');
});

test('the editor merges a conflict, and changes only what the user has typed', async (t) => {
  const cluster = await startCluster(t);
  const text = (name, size) => `\ufeffname: ${name}\r\nid: 9007199254740993\r\nzone: a\r\nsize: ${size}\r\n`;
  await cluster.put('a.yaml', text('web', 1), '&ttl=1h');
  const page = await openPage(t, `${cluster.url}/ui/#/keys?key=a.yaml`);
  await click(page, 'Edit');
  await typeInLine(page, 0, ': [');
  await see(page, 'Line 1:');
  for (let i = 0; i < 3; i++) await page.keyboard.press('Backspace');
  await page.keyboard.type('-2');
  await see(page, 'Valid YAML');
  await click(page, 'Review and save');
  await page.keyboard.press('Escape');
  await click(page, 'Locks', 'link');
  await see(page, 'No client holds a lock');
  await page.goBack();
  await click(page, 'Review and save');
  await see(dialog(page), 'web-2');

  await cluster.put('a.yaml', text('web', 2), '&ttl=1h');
  await confirm(page, 'Save');
  await see(page, 'Your text now contains both changes');
  assert.equal((await cluster.get('a.yaml')).value, text('web', 2));
  await click(page, 'Review and save');
  await confirm(page, 'Save');
  await page.getByRole('link', { name: 'Done' }).waitFor();
  const saved = await cluster.get('a.yaml');
  assert.equal(saved.value, text('web-2', 2));
  assert.ok(saved.ttl_ms > 3_000_000, `the TTL is ${saved.ttl_ms}`);
});

test('markup remains text, and copied commands work in a shell', async (t) => {
  const cluster = await startCluster(t);
  const markup = '<img src=x onerror=alert(1)><script>alert(2)</script>';
  const keys = [markup, "-it's a $(key) `x` & #1?", '../100%/ü+\n\u202e!'];
  const valueOf = (key) => markup + keys.indexOf(key);
  for (const key of keys) await cluster.put(key, valueOf(key));
  await cluster.run(['put', 'noted', 'x', '--message', markup]);
  await cluster.api('POST', `locks/l?ttl=1h&owner=${encodeURIComponent(markup)}`);
  await cluster.api('PUT', 'services/web?ttl=1h', { address: '127.0.0.1', port: 1, meta: { note: markup } });
  await cluster.api('PUT', `service-maintenance/web/127.0.0.1:1?reason=${encodeURIComponent(markup)}`);
  await cluster.api('POST', 'auth/tokens', { name: markup, permissions: [{ access: 'read', prefix: markup }] });
  await addJob(cluster, markup, markup, 'dead');
  const page = await openPage(t, cluster.url);
  for (const view of ['Overview', 'Keys', 'History', 'Services', 'Queues', 'Locks', 'Permissions']) {
    await page.getByRole('navigation', { name: 'Views' }).getByText(view).click();
    await page.getByRole('heading', { name: view, level: 1 }).waitFor();
    await see(page, markup);
    assert.equal(await page.locator('main img, main script').count(), 0);
  }
  await page.getByRole('navigation', { name: 'Views' }).getByText('Overview').click();
  await page.getByRole('button', { name: 'Show events' }).click();
  await page.getByText('leader elected').first().waitFor();
  for (const key of keys) {
    await visit(page, `#/keys?key=${encodeURIComponent(key)}`);
    await page.getByLabel('Value', { exact: true }).getByText(valueOf(key)).waitFor();
    const lines = await page.locator('.page-foot code').allTextContents();
    assert.equal(lines.length, 2);
    for (const line of lines) assert.equal((await cluster.shell(line)).trim(), valueOf(key), line);
  }
});

test('a restricted token shows its own keys, and a new login keeps unsaved text', async (t) => {
  const cluster = await startCluster(t);
  for (const key of ['app/a', 'shared/b', 'other/c']) await cluster.put(key, `value of ${key}`);
  await cluster.enableAuth();
  const permissions = [{ access: 'readwrite', prefix: 'app/' }, { access: 'read', prefix: 'shared/' }];
  const newToken = async (name) => (await cluster.api('POST', 'auth/tokens', { name, permissions })).secret;
  const page = await openPage(t, cluster.url);
  await logInWithToken(page, await newToken('first'));
  await see(page, 'Healthy');
  const [cookie] = await page.context().cookies();
  assert.deepEqual([cookie.httpOnly, cookie.sameSite, cookie.path], [true, 'Strict', '/v1']);

  await click(page, 'Keys', 'link');
  await row(page, 'shared/').click();
  await row(page, 'b').click();
  await see(page.getByLabel('Value', { exact: true }), 'value of shared/b');
  assert.equal(await row(page, 'other/').count(), 0);
  assert.equal(await page.getByRole('button', { name: /^(Edit|Delete|Upload)$/ }).count(), 0);

  await visit(page, '#/keys?key=app/a&edit');
  await typeInLine(page, 0, ', edited');
  await cluster.api('DELETE', 'auth/tokens/first');
  await see(page, 'Log in again');
  await logInWithToken(page, await newToken('second'));
  await click(page, 'Review and save');
  await confirm(page, 'Save');
  await eventually(async () => assert.equal((await cluster.get('app/a')).value, 'value of app/a, edited'));

  await click(page, 'Log out');
  await see(page, 'Log in to Concord');
  await page.getByLabel('User').fill('root');
  await page.getByLabel('Password').fill('root password');
  await click(page, 'Log in');
  await row(page, 'other/').waitFor();
});

test('the console shows quotas, and violations of a schema before it writes', async (t) => {
  const cluster = await startCluster(t);
  const schema = { properties: { port: { type: 'integer' } }, required: ['port'] };
  await cluster.put('app/port', '80');
  await cluster.api('PUT', 'cluster/quotas', { prefix: 'app/', max_keys: 7 });
  await cluster.api('PUT', 'cluster/schemas', { prefix: 'app/', document: JSON.stringify(schema) });
  const page = await openPage(t, cluster.url);
  await see(page, '1 of 7');
  await visit(page, '#/keys?key=app/port');
  await click(page, 'Edit');
  await typeInLine(page, 0, 'x');
  await click(page, 'Review and save');
  await see(dialog(page), 'expected an integer (rule type)');
  assert.ok(await dialog(page).getByRole('button', { name: 'Save' }).isDisabled());
});

test('an administrator finds a caller, limits it and suspends it', async (t) => {
  const cluster = await startCluster(t);
  await cluster.enableAuth();
  const newToken = async (name) => (await cluster.api('POST', 'auth/tokens', { name, roles: ['root'] })).secret;
  const headers = { Authorization: `Bearer ${await newToken('web/<b>')}` };
  const grant = async () => (await fetch(`${cluster.url}/v1/leases?ttl=1h`, { method: 'POST', headers })).status;
  assert.equal(await grant(), 200);
  const page = await openPage(t, `${cluster.url}/ui/#/leases`);
  await logInWithToken(page, await newToken('admin'));
  await see(page, 'token:web/<b>');
  await click(page, 'Callers', 'link');
  await click(page, 'Limit token:web/<b>');
  await dialog(page).getByLabel('Leases').fill('1');
  await confirm(page, 'Save limits');
  await see(page.getByRole('table'), 'leases 1');
  assert.equal(await grant(), 429);
  await click(page, 'Suspend token:web/<b>');
  await confirm(page, 'Suspend token');
  await see(page.getByRole('table'), 'Suspended');
  assert.equal(await grant(), 503);
  await click(page, 'Resume token:web/<b>');
  await confirm(page, 'Resume token');
  await eventually(async () => assert.equal(await grant(), 429));
});
