// Times, states and names that could mislead the user. 'make check SUITE=console' runs this file.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { click, commandsOf, confirm, dialog, logInWithToken, openPage, row, see, startCluster, visit } from './browser.js';
import { Cluster, eventually } from './cluster.js';

const hour = 3600_000;

test('the status is polled at the usual rate after a login', async (t) => {
  const cluster = await startCluster(t);
  await cluster.enableAuth();
  const page = await openPage(t, cluster.url);
  await page.clock.install();
  await page.clock.pauseAt(Date.now() + hour);
  await page.reload();
  await logInWithToken(page, cluster.token);
  await see(page, 'Healthy');
  await cluster.members[0].kill();
  await page.clock.runFor(2500);
  await see(page, 'The page shows old data');
});

test('a member that waits for the others shows the reason, and then the overview', async (t) => {
  const cluster = await Cluster.launch(2, 1);
  t.after(() => cluster.stop());
  await eventually(() => fetch(`${cluster.url}/livez`));
  const page = await openPage(t, cluster.url);
  assert.equal(page.url(), `${cluster.url}/ui/`);
  await see(page, 'This member is not ready');
  await see(page, 'n2');
  await see(page, 'Start the members');
  if (process.env.SCREENSHOTS) await page.screenshot({ path: join(process.env.SCREENSHOTS, 'light-starting.png') });
  cluster.startNext();
  await see(page, '2 of 2 voters');
});

test('a button promotes a learner', async (t) => {
  const cluster = await startCluster(t, 3);
  await cluster.api('PUT', 'cluster/autopilot', { enabled: false }); // it would demote a fourth voter
  await cluster.addLearner();
  const page = await openPage(t, cluster.url);
  const n4 = page.getByRole('row').filter({ hasText: 'n4' });
  await see(n4, 'learner');
  await click(page, 'Manage members');
  await click(page, 'Promote: n4');
  await eventually(async () => { // the cluster refuses until the learner has caught up
    await click(dialog(page), 'Promote');
    await page.getByRole('dialog').waitFor({ state: 'detached', timeout: 3000 });
  });
  await see(page, '4 of 4 voters');
  await n4.getByRole('button', { name: 'Make leader: n4' }).waitFor();
  assert.equal((await cluster.api('GET', 'cluster/status')).health.voters, 4);
});

test('ages and past times follow the clock of the member', async (t) => {
  const cluster = await startCluster(t);
  await cluster.put('a', '1');
  const page = await openPage(t, cluster.url);
  await page.clock.install({ time: Date.now() + 3 * hour });
  await page.reload();
  await visit(page, '#/history');
  assert.doesNotMatch(await page.locator('time').first().textContent(), /h ago/);
  await visit(page, '#/keys');
  await click(page, 'Past time');
  const offered = await page.getByRole('dialog').locator('input').evaluate((input) => +new Date(input.value));
  assert.ok(offered < Date.now() && offered > Date.now() - hour, new Date(offered).toISOString());
});

test('an address with a time and no revision shows the past', async (t) => {
  const cluster = await startCluster(t);
  await cluster.put('a', 'earlier');
  const page = await openPage(t, cluster.url);
  await see(page, 'Healthy');
  const at = new Date().toISOString();
  await eventually(() => cluster.api('GET', `revision?at=${at}`));
  await cluster.put('a', 'later');
  await visit(page, `#/keys?key=a&at=${at}`);
  assert.match(await page.locator('.cm-content').textContent(), /earlier/);
  await visit(page, '#/keys?key=a&at=2001-01-01T00:00:00Z');
  await page.getByRole('alert').waitFor();
});

test('an alarm replaces the advice to add voters, until the user clears it', async (t) => {
  const cluster = await startCluster(t);
  const memberID = String(BigInt(`0x${(await cluster.api('GET', 'cluster/status')).asked}`));
  const body = JSON.stringify({ action: 'ACTIVATE', memberID, alarm: 'NOSPACE' });
  assert.ok((await fetch(`${cluster.url}/v3/maintenance/alarm`, { method: 'POST', body })).ok);
  const page = await openPage(t, cluster.url);
  await see(page, 'has the alarm');
  assert.equal(await page.getByText('more voters').count(), 0);
  await click(page, 'Clear alarm');
  await confirm(page, 'Clear alarm');
  await see(page, 'more voters');
});

test('the overview names an alarm without a member, and shows no command that clears several', async (t) => {
  const cluster = await startCluster(t);
  const page = await openPage(t, cluster.url);
  for (const alarm of ['NOSPACE', 'CORRUPT']) {
    const body = JSON.stringify({ action: 'ACTIVATE', alarm });
    assert.ok((await fetch(`${cluster.url}/v3/maintenance/alarm`, { method: 'POST', body })).ok);
  }
  await see(page, 'The cluster has the alarm CORRUPT');
  await page.getByRole('button', { name: 'Clear alarm' }).first().click();
  await see(dialog(page), 'Remove the cause first');
  assert.deepEqual((await commandsOf(dialog(page))).map((line) => line.split(' ')[0]), ['curl']);
});

test('the search by name finds both forms of sigma', async (t) => {
  const cluster = await startCluster(t);
  await cluster.put('ΟΔΟΣ', '1');
  await cluster.put('οδος', '2');
  const page = await openPage(t, `${cluster.url}/ui/#/keys?mode=name&q=${encodeURIComponent('οδος')}`);
  await see(page.getByRole('region', { name: 'Details' }), '2 keys');
});

test('the console names missing permissions, outer spaces, single keys and the hour of last use', async (t) => {
  const cluster = await startCluster(t);
  await cluster.put('app/a ', '1');
  await cluster.enableAuth();
  const page = await openPage(t, `${cluster.url}/ui/#/permissions`, { timezoneId: 'UTC' });
  await logInWithToken(page, cluster.token);
  await see(page, /\d\d:00–\d\d:00/);
  await visit(page, '#/keys?prefix=app/');
  await row(page, 'a\\x20').waitFor();
  assert.equal(await row(page, 'app/').locator('.row-count').textContent(), '1 key');

  const { secret } = await cluster.api('POST', 'auth/tokens', { name: 'operator', roles: ['concord:cluster'] });
  const restricted = await openPage(t, `${cluster.url}/ui/#/services`);
  await logInWithToken(restricted, secret);
  for (const view of ['services', 'locks', 'history']) {
    await visit(restricted, `#/${view}`);
    await restricted.getByRole('heading', { level: 1, name: view }).waitFor();
    await see(restricted, 'Your permissions hide');
    assert.equal(await restricted.getByText(/^No (services|client|recorded)/).count(), 0);
  }
});
