// Logins through a real OpenID Connect provider.

import assert from 'node:assert/strict';
import { generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import Provider from 'oidc-provider';
import { click, dialog, openPage, see, startCluster } from './browser.js';
import { eventually, freePorts } from './cluster.js';

/**
 * Starts a provider on another site than the members. Each account is in the group with its own
 * name.
 */
async function startProvider(t, client) {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => server.close().closeAllConnections());
  const url = `http://localhost:${server.address().port}`;
  const provider = new Provider(url, {
    clients: [client],
    jwks: { keys: [generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ format: 'jwk' })] },
    claims: { email: ['email', 'email_verified'], groups: ['groups'] },
    conformIdTokenClaims: false,
    pkce: { required: () => true },
    findAccount: (_, sub) => ({
      accountId: sub, claims: () => ({ sub, email: `${sub}@example.com`, email_verified: true, groups: [sub] }),
    }),
  });
  provider.use(async (context, next) => { // its pages would load a font from the internet
    await next();
    if (typeof context.body === 'string') context.body = context.body.replace(/@import url\([^)]*\);/, '');
  });
  server.on('request', provider.callback());
  return url;
}

async function signIn(page, name) {
  await page.locator('[name=login]').fill(name);
  await page.locator('[name=password]').fill('any');
  await click(page, 'Sign-in');
  await click(page, 'Continue');
}

for (const secret of ['', 'a secret/+:%']) {
  test(`the console and the command line log in, with the client secret "${secret}"`, async (t) => {
    const secrets = mkdtempSync(join(tmpdir(), 'concord-issuers-'));
    t.after(() => rmSync(secrets, { recursive: true }));
    if (secret) writeFileSync(join(secrets, 'company'), `${secret}\r\n`);
    const cluster = await startCluster(t, 1, ['--issuer-secrets-dir', secrets]);
    const [port] = await freePorts(1);
    const provider = await startProvider(t, {
      client_id: 'concord', redirect_uris: [`${cluster.url}/ui/`, `http://127.0.0.1:${port}/callback`],
      ...secret ? { client_secret: secret } : { token_endpoint_auth_method: 'none' },
    });
    const run = (line) => cluster.run(line.split(' '));
    await cluster.enableAuth();
    await run(`issuer set company ${provider} --browser --audience concord --scope groups`);
    await run('issuer rule set admins --issuer company --claim groups=alice --role root');

    const page = await openPage(t, `${cluster.url}/ui/#/history`, { otherOrigins: [provider, `http://127.0.0.1:${port}`] });
    await click(page, 'Log in with company');
    await signIn(page, 'bob');
    await see(page, 'groups is "bob"');
    await page.context().clearCookies();
    await click(page, 'Log in with company');
    await signIn(page, 'alice');
    await see(page.getByRole('complementary'), 'alice@example.com');
    assert.equal(page.url(), `${cluster.url}/ui/#/history`);

    const shell = (line) => cluster.shell(`unset CONCORD_TOKEN; ${line}`);
    const [opened, tab] = [join(cluster.directory, 'opened'), await page.context().newPage()];
    for (const flags of [`--endpoints ${cluster.url}`, '']) {
      rmSync(opened, { force: true });
      const login = shell(`echo 'echo "$1" >~/new; mv ~/new ~/opened' >~/browser
        BROWSER="sh $HOME/browser" concord login --sso --sso-port ${port} --timeout 1m ${flags}`);
      const address = await eventually(() => readFileSync(opened, 'utf8'));
      assert.equal((await fetch(`http://127.0.0.1:${port}/callback?state=other&code=x`)).status, 400);
      await tab.goto(address);
      assert.match(await login, /logged in as oidc:company:alice <alice@example.com>/);
    }
    await run('cluster history --enable');
    await shell('concord put k v --timeout 1m');
    assert.match(await run('history k'), /alice@example.com/);

    await run('auth offboard alice@example.com');
    await assert.rejects(shell('concord get k --timeout 1m'), /login --sso/);
    await page.bringToFront();
    await see(dialog(page), 'Log in with company in a new tab');
    await tab.goto(`${cluster.url}/ui/?code=x&state=y`);
    await see(tab, 'has not started the login');
  });
}
