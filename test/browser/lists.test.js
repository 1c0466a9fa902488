// Internal entries do not bury those of the user, and a list says what it hides.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { click, logInWithToken, onScreen, openPage, see, startCluster, visit } from './browser.js';
import { eventually, freePorts } from './cluster.js';
import { addJob, addSampleData } from './sample.js';

test('each list shows the keys of the user first, and internal keys on demand', async (t) => {
  const cluster = await startCluster(t);
  await cluster.put('team/old', '1');
  const { time } = (await cluster.api('GET', 'history?key=team/old')).records[0];
  await cluster.api('DELETE', 'keys/team/old');
  await cluster.put('team/own', '1', `&lease=${(await cluster.api('POST', 'leases?ttl=1h&id=7fffffffffffffff')).id}`);
  await addJob(cluster, 'team/mail', 'x', 'done');
  for (let i = 0; i < 210; i++) {
    await addJob(cluster, 'team/mail', 'x');
    await cluster.api('PUT', `services/team/i${i}?ttl=1h`, { address: '127.0.0.1', port: 1 });
  }
  const page = await openPage(t, cluster.url);
  const internal = /mail\/jobs\/|_concord\/services\//;
  const lists = {
    keys: 'team/own', history: 'team/own', 'keys?prefix=team/': /^own$/, 'history?tab=deleted': 'team/old', 'keys?q=team': 'team/own',
    leases: 'team/own', [`history?tab=compare&at=${time}`]: 'team/own',
  };
  for (const [address, own] of Object.entries(lists)) {
    await t.test(address, async () => {
      await visit(page, `#/${address}`);
      await eventually(async () => assert.equal(await page.getByText(internal).count(), 0));
      await onScreen(page.getByText(own).last());
      await see(page, /Hidden: (at least )?\d/);
      assert.equal(await page.getByText(internal).count(), 0);
      await page.getByRole('checkbox').check();
      await see(page, internal);
      assert.equal(await page.getByRole('button', { name: /^Restore team\/mail/ }).count(), 0);
    });
  }
  await visit(page, '#/keys?prefix=team/mail/');
  await see(page.getByRole('table'), 'jobs/');
  await visit(page, '#/history?prefix=team/mail/');
  await see(page, 'Only routine changes');
});

test('permanent registrations and waiting clients take only a few lines', async (t) => {
  const cluster = await startCluster(t);
  await cluster.put('team/own', '1');
  const instance = { address: '127.0.0.1', port: (await freePorts(1))[0], check: { url: '/', interval: '1m' } };
  for (let i = 0; i < 60; i++) await cluster.api('PUT', `services/web/i${i}`, instance);
  for (let i = 0; i < 6; i++) cluster.api('POST', 'locks/a?ttl=1h&wait=1h').catch(() => {}); // waits until the cluster stops
  const page = await openPage(t, `${cluster.url}/ui/#/history`);
  await onScreen(page.getByText('team/own'));
  await click(page, 'Show 60 changes of service keys');
  await see(page, 'web/i59');
  await visit(page, '#/locks');
  await see(page, 'Hidden: 2 more waiting clients');
  await page.getByRole('checkbox').check();
  await page.getByText('Waits').nth(4).waitFor();
});

test('each filter says what it hides', async (t) => {
  const cluster = await startCluster(t);
  await addSampleData(cluster);
  const page = await openPage(t, cluster.url);
  const lists = {
    services: '2 services', queues: '2 queues', locks: '3 clients', leases: 'the others', permissions: '1 token',
    'permissions?tab=users': '1 user', 'permissions?tab=roles': '1 role',
  };
  for (const [address, hidden] of Object.entries(lists)) {
    await visit(page, `#/${address}${address.includes('?') ? '&' : '?'}filter=nothing`);
    await see(page, new RegExp(`The filter hides.* ${hidden}`));
  }
});

test('the history selects by author and time', async (t) => {
  const cluster = await startCluster(t);
  await cluster.enableAuth();
  const times = {};
  for (const name of ['ann', 'bob', 'cy']) {
    cluster.token = (await cluster.api('POST', 'auth/tokens', { name, roles: ['root'] })).secret;
    await cluster.run(['put', `by/${name}`, '1']);
    await cluster.run(['del', `by/${name}`]);
    times[name] = (await cluster.api('GET', `history?key=by/${name}`)).records.map(({ time }) => time);
  }
  const page = await openPage(t, `${cluster.url}/ui/#/history`);
  await logInWithToken(page, cluster.token);
  const shows = (want) => eventually(async () =>
    assert.equal([...new Set((await page.locator('main').innerText()).match(/(?<=by\/)\w+|match the filters/g))].join(), want));
  const cases = [
    [{ Author: 'bob' }, 'bob'], [{ Since: times.bob[1] }, 'cy,bob'], [{ Until: times.bob[0] }, 'bob,ann'],
    [{ Until: '1d' }, 'match the filters'], [{ Since: '1d12h', Author: 'token:ann' }, 'ann'], [{ Author: 'dan' }, 'match the filters'],
  ];
  for (const [filters, want] of cases) {
    for (const [label, text] of Object.entries(filters)) await page.getByLabel(label).fill(text);
    await page.keyboard.press('Enter');
    for (const tab of ['Changes', 'Deleted keys']) {
      await shows(want);
      await click(page, tab, 'link');
    }
    await shows(want);
    await click(page, 'Clear', 'link');
    await shows('cy,bob,ann');
  }
  await page.getByLabel('Since').fill(times.cy[0].replace(/\.\d+/, ''));
  await page.getByLabel('Until').fill(times.cy[0].replace(/\.\d+/, ''));
  await page.keyboard.press('Enter');
  await page.waitForURL(/until=/);
  await see(page, 'by/cy');
  await click(page, 'Clear', 'link');
  await cluster.put('by/bob', '2');
  await shows('cy,ann');
  await see(page, 'Hidden: 1 key that a client has created again');
});

test('no view shows a secret before a click', async (t) => {
  const cluster = await startCluster(t);
  await cluster.put('db', '{"password":"sesame"}');
  await cluster.api('PUT', 'services/web?ttl=1h', { address: '127.0.0.1', port: 1, meta: { db_pass: 'sesame' } });
  await cluster.api('POST', `locks/l?ttl=1h&owner=${encodeURIComponent('psql postgres://u:sesame@db')}`);
  await addJob(cluster, 'mail', 'token=sesame');
  const page = await openPage(t, cluster.url);
  for (const address of ['keys', 'keys?key=db', 'keys?key=db&tab=history', 'services?name=web', 'locks', 'queues?name=mail']) {
    await visit(page, `#/${address}`);
    await page.reload();
    await see(page, /hidden|suggests a secret/);
    assert.equal(await page.getByText('sesame').count(), 0, address);
  }
});
