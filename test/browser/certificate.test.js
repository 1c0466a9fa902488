// A browser with a client certificate, on a cluster of 'concord init'.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { click, dialog, logInWithToken, openPage, see, showCommands, typeInLine, visit } from './browser.js';
import { Cluster, eventually } from './cluster.js';

test('a token replaces the client certificate until it ends, and the commands work with both', async (t) => {
  const cluster = await Cluster.withCertificates();
  t.after(() => cluster.stop());
  const asRoot = (command) => cluster.shell(`cd ~/prod; concord ${command} --endpoints ${cluster.url} --token-file root.token ` +
    '--tls-ca ca.pem --tls-cert admin.pem --tls-key admin.key');
  await eventually(() => asRoot('put app/a one'));
  await cluster.shell('cd ~/prod; concord tls client alice --dir .');
  await asRoot('token create --name web --role root > alice.token');
  const [certPath, keyPath] = ['alice.pem', 'alice.key'].map((name) => join(cluster.directory, 'prod', name));
  const clientCertificates = [{ origin: cluster.url, certPath, keyPath }];
  const page = await openPage(t, cluster.url, { ignoreHTTPSErrors: true, clientCertificates });
  const sidebar = page.getByRole('complementary');

  async function runCommands() {
    await showCommands(page);
    await click(page, 'Set up a terminal');
    await see(dialog(page), 'CURL_CA_BUNDLE');
    const steps = await dialog(page).locator('code').allTextContents();
    await page.keyboard.press('Escape');
    const [concord, curl] = await page.locator('.page-foot code').allTextContents();
    for (const line of [concord, `${curl} --fail`]) assert.match(await cluster.shell(['cd ~/prod', ...steps, line].join('; ')), /n1|one/);
  }

  await see(sidebar, 'alice');
  await runCommands();
  assert.equal(await page.getByRole('button', { name: 'Log out' }).count(), 0);

  await click(sidebar, 'Log in');
  await logInWithToken(dialog(page), await cluster.shell('cat ~/prod/alice.token'));
  await see(sidebar, 'token:web');
  await page.getByRole('dialog').waitFor({ state: 'detached' });
  await visit(page, '#/keys?key=app/a&edit');
  await typeInLine(page, 0, ' unsaved');
  await runCommands();

  await asRoot('token revoke web');
  await click(dialog(page), 'Continue as alice');
  await see(sidebar, 'alice');
  await page.getByRole('dialog').waitFor({ state: 'detached' });
  await see(page, 'one unsaved');
});
