// Every view and dialog, for a cluster with the sample data.

import { click, confirm, dialog, editInTable, see, showCommands, typeInLine, visit } from './browser.js';

const config = '#/keys?key=app/checkout/config.json';

/**
 * Each scene starts from the previous one.
 * @type {Record<string, (page, cluster) => Promise<unknown>>}
 */
export const scenes = {
  overview: (page) => visit(page, '#/').then(() => see(page, '1 of 3 instances down')).then(() => see(page, '2 dead letters')),
  members: (page) => click(page, 'Manage members').then(() => see(page, 'To remove a member')),
  demote: (page) => click(page, 'Demote: n3'),
  terminal: (page) => showCommands(page).then(() => click(page, 'Set up a terminal')),
  keys: (page) => page.locator('.page-foot summary').click().then(() => visit(page, '#/keys'))
    .then(() => see(page, 'app/checkout/log-level')),
  key: (page) => visit(page, config).then(() => see(page, 'db-1.internal')),
  ttl: (page) => click(page, 'TTL').then(() => page.getByLabel('Message').waitFor()),
  yaml: (page) => visit(page, '#/keys?key=app/gateway/routes.yaml').then(() => see(page, 'Public routes')),
  binary: (page) => visit(page, '#/keys?key=app/gateway/icon.png').then(() => see(page, '89 50 4e 47')),
  search: (page) => visit(page, '#/keys?q=cores%20%3E%208&mode=where&within=hosts/').then(() => see(page, '50 keys on this page')),
  async table(page) {
    await visit(page, '#/keys?prefix=prod/');
    await editInTable(page, 'prod/pool', '25');
    await editInTable(page, 'prod/log-level', 'error');
    await see(page.getByRole('table'), 'token:test');
  },
  'save-values': (page) => click(page, 'Review and save').then(() => dialog(page).locator('.cm-line').first().waitFor()),
  async 'compare-folders'(page) {
    await click(page, 'Discard');
    await confirm(page, 'Discard changes');
    await visit(page, '#/keys?prefix=staging/');
    await see(page.getByRole('table'), 'db-test');
    await click(page, 'Compare');
    await page.getByLabel('Target').fill('prod/');
    for (const label of ['Take prod/pool', 'Take all new keys']) await page.getByLabel(label).check();
    await page.getByLabel('Message').waitFor();
  },
  async rename(page) {
    await visit(page, '#/keys?key=prod/pool');
    await see(page.getByLabel('Value', { exact: true }), '20');
    await click(page, 'Rename');
    await page.getByLabel('Target').fill('prod/pool-size');
    await see(dialog(page), '1 difference');
  },
  'one-line-json': (page) => visit(page, '#/keys?key=app/gateway/rate-limit&edit').then(() => see(page, 'Store in one line')),
  readers: (page) => visit(page, `${config}&tab=access`).then(() => see(page, 'deployer')),
  versions: (page) => visit(page, `${config}&tab=history`).then(() => see(page.getByLabel('Difference'), 'pool')),
  async editor(page) {
    await visit(page, `${config}&edit`);
    await typeInLine(page, 1, ' oops');
    await see(page, 'Line 2:');
  },
  review: (page) => click(page, 'Review and save').then(() => see(dialog(page), 'oops')),
  async merge(page, cluster) {
    const key = 'app/checkout/config.json';
    await cluster.put(key, (await cluster.get(key)).value.replace(/:\d+"/, `:${Date.now() % 10000}"`));
    await click(page, 'Merge');
    await see(page, 'Nothing is saved yet');
  },
  'new-key': (page) => visit(page, '#/keys?new&prefix=app/').then(() => page.getByLabel('Value of the new key').waitFor()),
  async import(page) {
    await click(page, 'Import');
    const buffer = Buffer.from('{"key":"app/search/replicas","value":"5"}\n{"key":"app/search/shards","value":"12"}\n');
    await page.locator('[type=file]').setInputFiles({ name: 'keys.jsonl', mimeType: 'text/plain', buffer });
    await dialog(page).locator('.cm-line').getByText('12').waitFor();
  },
  'delete-prefix': (page) => visit(page, '#/keys?prefix=app/').then(() => click(page, 'Delete prefix')).then(() => see(page, '7 keys')),
  'past-time': (page) => click(page, 'Past time'),
  past: (page) => visit(page, '#/keys?rev=9&prefix=app/').then(() => see(page, 'checkout/log-level')),
  history: (page) => visit(page, '#/history').then(() => see(page, 'More workers')),
  undo: (page) => page.getByRole('button', { name: /^Undo revision/ }).first().click()
    .then(() => dialog(page).locator('.change').first().waitFor()),
  deleted: (page) => visit(page, '#/history?tab=deleted').then(() => see(page, '1 deleted key')),
  async compare(page, cluster) {
    const { records } = await cluster.api('GET', 'history?key=flags/dark-launch');
    await visit(page, `#/history?tab=compare&prefix=app/&at=${records[0].time}`);
    await see(page, 'workers');
  },
  services: (page) => visit(page, '#/services').then(() => see(page, '1 of 2 up')),
  service: (page) => click(page, 'checkout', 'link').then(() => see(page, '/readyz')),
  deregister: (page) => click(page, 'Deregister checkout-2'),
  queues: (page) => visit(page, '#/queues').then(() => see(page, 'thumbnails')),
  jobs: (page) => visit(page, '#/queues?name=invoices').then(() => see(page, 'exit code 1')),
  'delete-job': (page) => page.getByRole('button', { name: /^Delete / }).first().click(),
  locks: (page) => visit(page, '#/locks').then(() => see(page, 'hotfix-job')),
  leases: (page) => visit(page, '#/leases').then(() => see(page, /\d leases/)),
  tokens: (page) => visit(page, '#/permissions').then(() => see(page, 'gateway')),
  'new-token': (page) => click(page, 'New token'),
  users: (page) => visit(page, '#/permissions?tab=users').then(() => see(page, 'deployer')),
  roles: (page) => visit(page, '#/permissions?tab=roles').then(() => see(page, 'app/checkout/')),
};

/** Shows each scene, and calls a function with its name. */
export async function showScenes(page, cluster, inspect) {
  for (const [name, show] of Object.entries(scenes)) {
    await show(page, cluster);
    await inspect(name);
    if (await dialog(page).isVisible()) await page.keyboard.press('Escape');
  }
}

export const appearances = {
  light: { colorScheme: 'light' },
  dark: { colorScheme: 'dark' },
  narrow: { colorScheme: 'light', viewport: { width: 390, height: 780 } },
};
