// Tokens with several or unusual permissions, and the dialogs of locks and leases.
// 'make check SUITE=console' runs this file.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { click, confirm, dialog, logInWithToken, openPage, see, showCommands, startCluster, visit } from './browser.js';
import { eventually } from './cluster.js';

async function openWith(t, cluster, name, permissions) {
  const { secret } = await cluster.api('POST', 'auth/tokens', { name, permissions });
  const page = await openPage(t, cluster.url);
  await logInWithToken(page, secret);
  await page.getByRole('button', { name: 'Log out' }).waitFor();
  return page;
}

test('comparisons and commands cover all permissions of a token', async (t) => {
  const cluster = await startCluster(t);
  for (const key of ['a/same', 'b/app/x', 'b/other', 'single']) await cluster.put(key, 'old');
  await cluster.enableAuth();
  const at = new Date().toISOString();
  const page = await openWith(t, cluster, 'several', [
    { access: 'read', prefix: 'a/' }, { access: 'readwrite', prefix: 'b/app/' }, { access: 'readwrite', key: 'single' },
  ]);
  for (const key of ['b/app/x', 'b/other', 'single']) await cluster.put(key, 'new');
  await cluster.api('POST', 'locks/b/app/job?ttl=1h');

  await visit(page, `#/history?tab=compare&at=${at}`);
  for (const text of ['a/ since', 'b/app/ since', 'single since']) await see(page, text);
  for (const name of ['changed b/app/x', 'changed single']) await page.getByRole('button', { name }).waitFor();

  await showCommands(page);
  const views = [
    [`history?tab=compare&at=${at}`, 'diff', ['b/app/x', 'single']], ['locks', 'lock ls', ['b/app/job']],
    ['keys?q=/', 'find', ['a/same', 'b/app/x']],
  ];
  for (const [address, command, texts] of views) {
    await visit(page, `#/${address}`);
    await see(page.locator('.page-foot'), `concord ${command}`);
    for (const line of await page.locator('.page-foot code').allTextContents()) {
      const output = await cluster.shell(line);
      for (const text of texts) assert.ok(output.includes(text), `${line} does not print ${text}`);
    }
  }

  await visit(page, `#/history?tab=compare&at=${at}&prefix=s`);
  await see(page, 'single since');
  assert.equal(await page.getByText('a/ since').count(), 0);
  await click(page, 'Restore this state');
  await confirm(page, 'Restore 1 key');
  assert.deepEqual([(await cluster.get('single')).value, (await cluster.get('b/app/x')).value], ['old', 'new']);
});

test('a token can create keys only if it may read and write one', async (t) => {
  const cluster = await startCluster(t);
  await cluster.enableAuth();
  for (const [readable, buttons] of [['a/', 0], ['b/c/', 2]]) {
    const page = await openWith(t, cluster, `t${buttons}`, [{ access: 'read', prefix: readable }, { access: 'write', prefix: 'b/' }]);
    await click(page, 'Keys', 'link');
    await see(page, 'Past time');
    assert.equal(await page.locator('button, a').filter({ hasText: /^(Import|New key)$/ }).count(), buttons);
    await page.close();
  }
});

test('a lock shows its program, and a revocation the current keys of the lease', async (t) => {
  const cluster = await startCluster(t);
  const lease = (await cluster.run(['lease', 'grant', '1h'])).trim();
  const record = { concord_lock: 'exclusive', process: 'concord', pid: 7, info: { program: 'backup.sh' } };
  await cluster.run(['put', `job/${lease.replace(/^0+/, '')}`, JSON.stringify(record), '--lease', lease]);
  const page = await openPage(t, `${cluster.url}/ui/#/locks`);
  await see(page, '(7)');
  await t.test('lock', async () => assert.match(await page.getByRole('table').innerText(), /backup\.sh \(7\)/));

  await click(page, 'Leases', 'link');
  await click(page, `Revoke ${lease}`);
  await see(dialog(page), 'This deletes 1 key.');
  await cluster.run(['put', 'late', 'v', '--lease', lease]);
  await eventually(async () => assert.match(await dialog(page).innerText(), /This deletes 2 keys[^]*late/));
});

test('a permission for a range is named, and its keys are found and followed', async (t) => {
  const cluster = await startCluster(t);
  await cluster.put('b/x', 'first');
  await cluster.enableAuth();
  const page = await openWith(t, cluster, 'range', [{ access: 'read', key: 'a', end: 'c' }]);
  await click(page, 'Keys', 'link');
  await see(page, 'a range of keys');
  await page.getByLabel('Kind of search').selectOption('jump');
  for (const [name, before, after] of [['b/', 'first', 'second'], ['b/x', 'second', 'third']]) {
    await page.getByLabel('Search keys').fill(name);
    await page.keyboard.press('Enter');
    const pane = name === 'b/' ? page.getByRole('table') : page.getByLabel('Value', { exact: true });
    await see(pane, before);
    await cluster.put('b/x', after);
    await see(pane, after);
  }
});
