// The first screen shows which cluster this is, and what is broken.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { click, confirm, dialog, logInWithToken, onScreen, openPage, see, startCluster, visit } from './browser.js';
import { Cluster, eventually, freePorts } from './cluster.js';
import { addJob } from './sample.js';

test('the login page, each view and each dialog name the cluster', async (t) => {
  const cluster = await Cluster.init();
  t.after(() => cluster.stop());
  await eventually(() => cluster.shell('concord put a 1 --profile "$HOME/n1"'));
  const page = await openPage(t, cluster.url, { ignoreHTTPSErrors: true });
  await see(page.getByRole('heading'), 'prod');
  assert.match(await page.title(), /^prod /);
  const command = (await page.locator('code').textContent()).replace('sudo ', '');
  const token = await cluster.shell(`${command} --profile "$HOME/n1"`);
  await page.getByLabel('Token', { exact: true }).fill(token);
  await click(page, 'Log in');
  for (const view of ['Overview', 'Keys', 'History', 'Services', 'Queues', 'Locks', 'Leases', 'Callers', 'Permissions']) {
    await visit(page, `#/${view.toLowerCase()}`);
    await eventually(async () => assert.equal(await page.title(), `prod · ${view} · Concord`));
    await onScreen(page.locator('.sidebar').getByText('prod'));
  }
  await visit(page, '#/keys?key=a');
  await click(page, 'Delete');
  await see(dialog(page), 'Cluster prod');
  await page.keyboard.press('Escape');

  await cluster.shell('concord user add alice --profile "$HOME/n1" <<< "her password"');
  await click(page, 'Log out');
  await page.getByLabel('Password').fill(token);
  await click(page, 'Log in');
  await see(page, 'Healthy');
});

test('an open login page and an accepted certificate are no problem', async (t) => {
  const cluster = await Cluster.init();
  t.after(() => cluster.stop());
  const concord = (command) => cluster.shell(`concord ${command} --profile "$HOME/n1"`);
  const token = await eventually(() => concord('token create --role root'));
  const page = await openPage(t, 'about:blank', { otherOrigins: [cluster.url, 'null'] });
  await assert.rejects(page.goto(cluster.url), /ERR_CERT_AUTHORITY_INVALID/);
  await page.locator('#details-button').click();
  await page.locator('#proceed-link').click();
  const field = page.getByLabel('Token', { exact: true });
  await field.and(page.locator(':focus')).waitFor();
  const requests = [];
  page.on('request', (request) => request.url().includes('/v1/') && requests.push(request.url()));
  await page.waitForTimeout(12_000); // only time can show that nothing polls
  assert.deepEqual(requests, []);

  await page.keyboard.type(token.trim());
  await click(page, 'Log in');
  for (const view of ['Keys', 'History', 'Services', 'Queues', 'Locks', 'Overview']) {
    await visit(page, `#/${view.toLowerCase()}`);
    await page.reload();
    await eventually(async () => assert.equal(await page.title(), `prod · ${view} · Concord`));
  }
  await see(page.locator('.verdict'), 'Healthy');
  assert.doesNotMatch(await concord('doctor --since 5m'), /refused/);
  assert.match(await eventually(() => concord('doctor')), /^no problem found/m);
});

test('a finding is one line until a click, and an info appears only on request', async (t) => {
  const cluster = await startCluster(t);
  const page = await openPage(t, cluster.url);
  const findings = [
    { kind: 'refusals', severity: 'warning', headline: "the origin 'concord undo 1' is refused", evidence: 'seen at n1',
      step: 'see the callers', command: 'concord top --callers' },
    { kind: 'deletion', severity: 'info', headline: 'web has deleted 100 keys', step: 'undo it' },
  ];
  await page.route('**/cluster/diagnosis*', (route) => route.fulfill({ json: { findings } }));
  await page.reload();
  const list = page.locator('.findings');
  await see(page.locator('.verdict'), 'Needs attention');
  assert.match(await list.innerText(), /^warning\s+the origin 'concord undo 1' is refused\s+1 finding for information\s+Show$/);
  await list.getByRole('button', { name: /warning/ }).click();
  await see(list, 'seen at n1');
  assert.deepEqual(await list.locator('code').allTextContents(), ['concord top --callers']);
  await click(list, 'Show');
  await see(list, 'web has deleted 100 keys');
  findings.shift();
  await see(page.locator('.verdict'), 'Healthy');
});

test('an undo that deletes keys says so', async (t) => {
  const cluster = await startCluster(t);
  const { revision } = await cluster.put('a', '1');
  const page = await openPage(t, `${cluster.url}/ui/#/history`);
  await click(page, `Undo revision ${revision}`);
  await see(dialog(page), 'will be deleted');
  await see(dialog(page).locator('button.danger'), 'Delete 1 key');
  await confirm(page, 'Delete 1 key');
  await see(page, 'Deleted 1 key');
});

test('failing services and dead letters are on the first screen', async (t) => {
  const cluster = await startCluster(t);
  await cluster.enableAuth();
  const [port] = await freePorts(1);
  const instance = { address: '127.0.0.1', port };
  for (let i = 0; i < 20; i++) await cluster.api('PUT', `services/a${i}/one?ttl=1h`, instance);
  for (const name of ['search', 'a9']) {
    await cluster.api('PUT', `services/${name}/bad`, { ...instance, check: { url: '/', interval: '1s' } });
  }
  await addJob(cluster, 'mail', 'x', 'dead');
  const page = await openPage(t, cluster.url);
  await logInWithToken(page, cluster.token);
  const screens = {
    overview: ['2 services and 1 queue need attention', '2 of 22 instances down', 'search', 'refused', '1 dead letter'],
    services: ['Down 2', '0 of 1 up', '1 of 2 up'],
    'services?state=down': ['hides 19 of 21 services'],
    [`services?name=a9&filter=:${port}&state=up`]: ['hides 1 of 2 instances'],
    'services?filter=refused': ['hides 19 of 21 services'],
    queues: ['mail'],
    'services?filter=down': ['hides 19 of 21 services'],
  };
  for (const [address, texts] of Object.entries(screens)) {
    await visit(page, `#/${address}`);
    for (const text of texts) await onScreen(page.getByText(text).first());
  }

  await visit(page, '#/services?name=a0');
  await click(page, 'Disable one');
  await confirm(page, 'Disable');
  await see(page, /Disabled by\s+token:test/);
  await click(page, 'Changes of a0', 'link');
  await see(page, 'one/maintenance');
  await see(page.locator('.change .badge'), 'disabled');
  await visit(page, '#/');
  await see(page, '2 of 22 instances down');
  assert.doesNotMatch(await page.locator('.failures').first().innerText(), /a0/, 'a maintenance is no failure');
  await visit(page, '#/history?prefix=_concord/services/search/&all=1');
  await see(page, 'went down');
  await page.getByText('Routine changes').waitFor({ state: 'detached' });

  await page.route(/\/v1\/(services|queues)/, (route) => route.fulfill({ status: 503, json: { message: 'no leader' } }));
  await visit(page, '#/');
  await page.getByText('Unknown: no leader').nth(1).waitFor();
});

test('the worst failure comes first, with its time and its cause', async (t) => {
  const cluster = await startCluster(t);
  const [port] = await freePorts(1);
  const instance = { address: '127.0.0.1', port };
  for (let i = 0; i < 300; i++) await cluster.api('PUT', `services/a${i}/one?ttl=1h`, instance);
  await cluster.api('PUT', 'services/a7/bad', { ...instance, check: { url: '/ready', interval: '1s' } });
  await assert.rejects(cluster.shell(`concord service run web --id w1 --port ${port} --endpoints ${cluster.url} -- ` +
    'sh -c "echo no database >&2; exit 3"'));
  await addJob(cluster, 'invoices', 'x', 'dead');
  await addJob(cluster, 'invoices', 'y', 'dead');
  await addJob(cluster, 'retried', 'z', 'delayed'); // needs no attention
  await cluster.put(`mail/jobs/${(BigInt(Date.now() - 600_000) * 1_000_000n).toString(16)}-old-0`, 'x');
  const page = await openPage(t, cluster.url);
  await see(page.locator('.verdict.bad'), '2 services and 2 queues need attention');
  const [services, queues] = [page.locator('.failures').first(), page.locator('.failures').last()];
  assert.match(await services.innerText(), /^web\s+exit code 3\s+(just now|\d+ \w+ ago)\s+0 of 1 up\s+a7/);
  assert.match(await queues.innerText(), /^mail\s+no worker takes them\s+1\d min ago\s+1 job stalled\s+invoices/);

  await click(page, 'Services', 'link');
  await click(page, 'a7', 'link');
  await see(page.getByRole('row').filter({ hasText: '/ready' }), 'every 1s');
  await click(page, 'All services', 'link');
  await see(page, 'a299');
  assert.equal(await page.locator('tbody tr').count(), 301);
  await page.locator('tbody a').first().click();
  for (const text of ['Service web', 'Crashed', 'no database']) await see(page, text);
  await click(page, 'Deregister w1');
  await confirm(page, 'Deregister');
  await see(page, 'No instance is registered');

  await visit(page, '#/queues?name=invoices');
  await click(page, 'Retry all dead letters');
  await confirm(page, 'Retry all');
  assert.deepEqual((await cluster.api('GET', 'queues/invoices')).jobs.map(({ state }) => state), ['waiting', 'waiting']);
});

test('a restricted user retries and deletes dead letters', async (t) => {
  const cluster = await startCluster(t);
  const queue = 'app/ü #1?';
  const [first, second] = [await addJob(cluster, queue, 'one', 'dead'), await addJob(cluster, queue, 'password=two', 'dead')];
  for (const other of ['shared', 'other', `${queue}x`]) await addJob(cluster, other, 'three', 'dead');
  await cluster.enableAuth();
  const permissions = [{ access: 'readwrite', prefix: 'app/' }, { access: 'read', prefix: 'shared/' }];
  const page = await openPage(t, cluster.url);
  await logInWithToken(page, (await cluster.api('POST', 'auth/tokens', { permissions })).secret);
  for (const text of ['3 queues need attention', 'Unknown: you may not read them']) await see(page, text);
  await click(page, queue, 'link');
  await click(page, 'hidden');
  await see(page, 'password=two');
  await click(page, `Retry ${first}`);
  await confirm(page, 'Retry job');
  await click(page, `Delete ${second}`);
  await confirm(page, 'Delete job');
  await see(page, 'No dead letters');
  const { jobs } = await cluster.api('GET', `queues/${encodeURIComponent(queue)}`);
  assert.deepEqual(jobs.map(({ data, state }) => [data, state]), [['one', 'waiting']]);
  await visit(page, '#/queues?name=shared');
  await see(page, 'three');
  assert.equal(await page.getByRole('button', { name: /^(Retry|Delete)/ }).count(), 0);
});

test('failed writes are no throughput, and only a running member is worth a reload', async (t) => {
  const cluster = await startCluster(t);
  const page = await openPage(t, cluster.url);
  await eventually(async () => {
    await assert.rejects(cluster.put('a', '1', '&lease=1'));
    assert.match(await page.locator('.legend').first().textContent(), /Writes 0\/s\s*Errors (?!0\/s)\d/);
  });
  await cluster.put('a', 'the stored value');
  await page.route('**/codemirror.js', (route) => cluster.members[0].kill().then(() => route.fallback()), { times: 1 });
  await visit(page, '#/keys?key=a');
  await see(page, 'Keep this page open');
  assert.doesNotMatch(await page.locator('main').innerText(), /reload/i);
  cluster.members[0].start();
  await click(page, 'Reload');
  await see(page.locator('.cm-line'), 'the stored value');
});
