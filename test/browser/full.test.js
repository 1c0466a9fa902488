// Failures, proxies and the remaining views. 'make check SUITE=console' runs this file.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { click, confirm, dialog, logInWithToken, openPage, row, see, startCluster, typeInLine, visit } from './browser.js';
import { eventually, freePorts, kill } from './cluster.js';
import { addSampleData } from './sample.js';

test('the console follows the loss of the leader and of the quorum', async (t) => {
  const cluster = await startCluster(t, 3);
  await cluster.put('a', 'before');
  await cluster.enableAuth();
  const page = await openPage(t, cluster.url);
  await logInWithToken(page, cluster.token);
  await see(page, '3 of 3 voters');
  const leader = async () => {
    const status = await cluster.api('GET', 'cluster/status');
    return status.members.find(({ id }) => id === status.leader)?.name;
  };
  const [next, last] = await leader() === 'n2' ? [2, 1] : [1, 2];
  await click(page, 'Manage members');
  await click(page, `Make leader: n${next + 1}`);
  await confirm(page, 'Make leader');
  assert.equal(await leader(), `n${next + 1}`);

  await visit(page, '#/keys?key=a');
  await see(page, 'before');
  await cluster.members[next].kill();
  await eventually(() => cluster.put('a', 'new leader'));
  await see(page, 'new leader');
  await see(page, 'Needs attention');

  await cluster.members[last].kill();
  await see(page, 'The cluster is unavailable');
  const second = await openPage(t, cluster.url);
  await logInWithToken(second, cluster.token);
  await see(second, 'Next step');
  assert.equal(await second.getByRole('button', { name: 'Manage members' }).count(), 0);
  await visit(second, '#/keys?key=a');
  await see(second, 'new leader');

  await cluster.members[0].kill();
  await see(page, 'The page shows old data');
  for (const member of cluster.members) member.start();
  await eventually(() => cluster.put('a', 'restarted'));
  await see(page, 'restarted');
  await visit(page, '#/');
  await see(page, 'Healthy');
  await click(page, 'Manage members');
  await click(page, 'Demote: n3');
  await eventually(async () => {
    await click(dialog(page), 'Demote');
    await page.getByRole('dialog').waitFor({ state: 'detached', timeout: 3000 });
  });
  await see(page, '2 of 2 voters');
});

test('the console works behind nginx with a path', async (t) => {
  const cluster = await startCluster(t);
  await cluster.put('a', 'first');
  await cluster.enableAuth();
  const [port] = await freePorts(1);
  const manual = readFileSync(join(import.meta.dirname, '../../docs/reference/console.md'), 'utf8');
  const location = /```nginx\n([^`]+)```/.exec(manual)[1].replace('127.0.0.1:2379', cluster.members[0].address);
  const paths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path ${name};`).join(' ');
  writeFileSync(join(cluster.directory, 'nginx.conf'), `daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
    http { access_log off; ${paths} server { listen 127.0.0.1:${port}; ${location} } }`);
  const env = { PATH: `${process.env.PATH}:/usr/sbin` };
  const nginx = spawn('nginx', ['-p', cluster.directory, '-c', 'nginx.conf', '-e', 'stderr'], { env, stdio: 'inherit' });
  t.after(() => kill(nginx));
  const base = `http://127.0.0.1:${port}/concord/`;
  await eventually(() => fetch(base));

  const page = await openPage(t, base);
  assert.equal(page.url(), `${base}ui/`);
  await logInWithToken(page, cluster.token);
  await see(page, 'Healthy');
  assert.equal((await page.context().cookies())[0].path, '/concord/v1');
  await visit(page, '#/keys?key=a&edit');
  await see(page, 'Live');
  await cluster.put('a', 'second');
  await see(page, 'second');
  await typeInLine(page, 0, '!');
  await click(page, 'Review and save');
  await confirm(page, 'Save');
  for (const line of await page.locator('.page-foot code').allTextContents()) assert.equal((await cluster.shell(line)).trim(), 'second!');
});

test('eight visible tabs receive changes', async (t) => {
  const cluster = await startCluster(t);
  const tabs = [await openPage(t, `${cluster.url}/ui/#/keys`)];
  while (tabs.length < 8) {
    await see(tabs.at(-1), 'No keys');
    tabs.push(await tabs[0].context().newPage());
    await tabs.at(-1).goto(tabs[0].url());
  }
  await cluster.put('news', 'x');
  for (const tab of tabs) await row(tab, 'news').waitFor();
});

test('a user operates services, locks, leases, tokens and versions', async (t) => {
  const cluster = await startCluster(t);
  await addSampleData(cluster);
  const page = await openPage(t, `${cluster.url}/ui/#/services`);
  await see(page, '503');
  await click(page, 'checkout', 'link');
  await click(page, 'Disable checkout-1');
  await page.getByLabel('Reason').fill('kernel update');
  await confirm(page, 'Disable');
  await see(page, 'kernel update');
  await click(page, 'Enable checkout-1');
  await confirm(page, 'Enable');
  await see(page, '1 of 2 up');

  await click(page, 'Locks', 'link');
  await click(page, 'Break deploy');
  await confirm(page, 'Break lock');
  await see(page.getByRole('row').filter({ hasText: 'hotfix-job' }), 'Holds');

  await click(page, 'Leases', 'link');
  await page.getByRole('row').filter({ hasText: 'downloads/' }).getByRole('button').click();
  await confirm(page, 'Revoke lease');
  assert.deepEqual((await cluster.api('GET', 'locks/downloads')).locks, []);

  await click(page, 'Permissions', 'link');
  await click(page, 'New token');
  await page.getByLabel('Name').fill('reports');
  await page.getByLabel('Prefix').fill('flags/');
  await confirm(page, 'Create token');
  await see(page, /^sk_concord_\w{49}$/);
  await visit(page, '#/keys?key=flags/dark-launch&tab=access');
  await see(page, 'reports');
  assert.equal(await page.getByRole('row').filter({ hasText: 'gateway' }).count(), 0);
  await visit(page, '#/permissions');
  await click(page, 'Revoke reports');
  await confirm(page, 'Revoke token');
  assert.deepEqual((await cluster.api('GET', 'auth/tokens')).tokens.map(({ name }) => name), ['gateway']);

  const revisions = [];
  for (const value of ['one', 'two', 'three']) revisions.push((await cluster.put('v', value)).revision);
  await visit(page, '#/keys?key=v&tab=history');
  await page.getByLabel(`Compare from revision ${revisions[0]}`).check();
  await page.reload();
  await see(page.getByLabel('Difference'), 'one');
  await click(page, `Restore revision ${revisions[0]}`);
  await confirm(page, 'Restore 1 key');
  assert.equal((await cluster.get('v')).value, 'one');
  await cluster.run(['compact', String(revisions[2])]);
  await visit(page, `#/keys?key=v&rev=${revisions[1]}`);
  await see(page.getByLabel('Value', { exact: true }), 'two');
  await row(page, 'flags/').waitFor();
  await visit(page, '#/history?tab=deleted');
  await click(page, 'Restore flags/old-banner');
  await confirm(page, 'Restore 1 key');
  assert.equal((await cluster.get('flags/old-banner')).value, 'false');
});

for (const width of [1360, 390]) {
  test(`the keyboard takes the lines of another client, and the message remains: ${width} pixels`, async (t) => {
    const cluster = await startCluster(t);
    await cluster.put('a', 'x\n1\n2\n3\ny');
    const page = await openPage(t, `${cluster.url}/ui/#/keys?key=a&edit`, { viewport: { width, height: 780 } });
    await typeInLine(page, 0, ' mine');
    await typeInLine(page, 4, ' mine');
    await click(page, 'Review and save');
    await page.getByLabel('Message').fill('my reason');
    await cluster.put('a', 'x theirs\n1\n2\n3\ny');
    await confirm(page, 'Save');
    await page.getByRole('button', { name: 'Take their lines' }).first().press('Enter');
    await click(page, 'Review and save');
    assert.equal(await page.getByLabel('Message').inputValue(), 'my reason');
    await confirm(page, 'Save');
    assert.equal((await cluster.get('a')).value, 'x theirs\n1\n2\n3\ny mine');
  });
}

test('a search by name finds a key that is permitted alone', async (t) => {
  const cluster = await startCluster(t);
  for (const key of ['app/port', 'other/port', 'other/port2']) await cluster.put(key, '1');
  await cluster.enableAuth();
  const permissions = [{ access: 'read', prefix: 'app/' }, { access: 'read', key: 'other/port' }];
  const page = await openPage(t, `${cluster.url}/ui/#/keys?q=PORT`);
  await logInWithToken(page, (await cluster.api('POST', 'auth/tokens', { name: 'web', permissions })).secret);
  await see(page, '2 keys');
  await see(page.getByRole('table'), 'other/port');
});

test('binary keys and values, and files in UTF-16, keep their bytes', async (t) => {
  const cluster = await startCluster(t);
  const bytes = Buffer.from([0, 255, 13, 10, 128]);
  await cluster.api('PUT', 'keys?key=%FF%FE', 'a\r\nb\nc\r');
  const page = await openPage(t, `${cluster.url}/ui/#/keys`);
  await row(page, '\\xff\\xfe').click();
  await click(page, 'Edit');
  await typeInLine(page, 1, '!');
  await click(page, 'Review and save');
  await confirm(page, 'Save');
  assert.equal((await cluster.api('GET', 'keys?key=%FF%FE')).value, 'a\r\nb!\nc\r');
  await click(page, 'Done', 'link');
  await click(page, 'Upload');
  await page.locator('[type=file]').setInputFiles({ name: 'value', mimeType: 'application/octet-stream', buffer: bytes });
  await confirm(page, 'Replace value');
  await see(page, '00 ff 0d 0a 80');
  const [download] = await Promise.all([page.waitForEvent('download'), click(page, 'Download')]);
  assert.deepEqual(readFileSync(await download.path()), bytes);

  await click(page, 'Import');
  const choose = (text) =>
    page.locator('[type=file]').setInputFiles({ name: 'k', mimeType: 'text/plain', buffer: Buffer.from(text, 'utf16le') });
  await choose('\ufeff{"key":"a","value":"1"}\r\n{"key":"n","value":9007199254740993}\r\n');
  await see(page, 'Line 2: the value is not in quotes');
  await choose('\ufeff{"key":"\\"key\\":","value":"1", "\\u0076alue" : "2"}');
  await see(page, 'Line 1: the field "value" occurs twice');
  await choose('\ufeff{"key":"größe","value":"€"}\r\n\r\n{"key_base64":"/w==","value_base64":"gA=="}\r\n');
  await see(page, '2 new keys');
  await confirm(page, 'Import keys');
  assert.equal((await cluster.get('größe')).value, '€');
  assert.equal((await cluster.api('GET', 'keys?key=%FF')).value_base64, 'gA==');
});

test('an import does not take a key from its lease', async (t) => {
  const cluster = await startCluster(t);
  const id = '00000000000000ab';
  await cluster.run(['lease', 'grant', '10m', '--id', id]);
  await cluster.api('PUT', `keys?key=held&lease=${id}`, 'owner');
  const page = await openPage(t, `${cluster.url}/ui/#/keys`);
  await click(page, 'Import');
  const buffer = Buffer.from('{"key":"held","value":"file"}\n{"key":"free","value":"file"}\n');
  await page.locator('[type=file]').setInputFiles({ name: 'k', mimeType: 'text/plain', buffer });
  await see(page, '1 new key');
  const preview = await dialog(page).innerText();
  await confirm(page, 'Import keys');
  const { value, lease } = await cluster.get('held');
  assert.deepEqual({ value, lease }, { value: 'owner', lease: id });
  assert.equal((await cluster.get('free')).value, 'file');
  assert.match(preview, /0 changed, 0 unchanged\.\s+This skips 1 key of running programs:\s+held it has a lease/);
});

test('the tree loads pages while the user scrolls, jumps and uses the keyboard', async (t) => {
  const cluster = await startCluster(t);
  const lines = Array.from({ length: 5000 }, (_, i) => `{"key":"k/${String(i).padStart(4, '0')}","value":"v${i}"}\n`);
  await cluster.run(['load', '-'], lines.join(''));
  const page = await openPage(t, `${cluster.url}/ui/#/keys`);
  await see(row(page, 'k/'), '5,000');
  await page.getByRole('tree').focus();
  await page.keyboard.press('Home');
  await page.keyboard.press('ArrowRight');
  await row(page, '0001').waitFor();
  for (const key of ['ArrowDown', 'ArrowDown', 'Enter']) await page.keyboard.press(key);
  await see(page.getByLabel('Value', { exact: true }), 'v1');
  await eventually(async () => {
    await page.keyboard.press('PageDown');
    assert.equal(await row(page, '0250').count(), 1);
  });
  await page.getByLabel('Kind of search').selectOption('jump');
  await page.getByLabel('Search keys').fill('k/4321');
  await page.keyboard.press('Enter');
  await row(page, '4322').waitFor();
  await cluster.api('DELETE', 'keys/k/4322');
  await row(page, '4322').waitFor({ state: 'detached' });
  assert.ok(await page.getByRole('treeitem').count() < 100);
});
