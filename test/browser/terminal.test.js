// The commands that the views show, in a cluster with its own authority. 'make check SUITE=console'
// runs this file.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { click, dialog, logInWithToken, openPage, see, showCommands, visit } from './browser.js';
import { Cluster, eventually } from './cluster.js';

test('after concord login, the commands of each view work as copied', async (t) => {
  const cluster = await Cluster.init();
  t.after(() => cluster.stop());
  const asRoot = (line) => cluster.shell(`concord ${line} --profile "$HOME/n1"`);
  const code = (await eventually(() => asRoot('token create --name alice --role root --login'))).trim();
  const revisions = [];
  for (const value of ['one', 'two']) revisions.push(JSON.parse(await asRoot(`put app/a ${value} -o json`)).revision);
  await asRoot('user add deployer --no-password');
  await cluster.shell(`concord login <<< ${code}`);

  const page = await openPage(t, cluster.url, { ignoreHTTPSErrors: true });
  await logInWithToken(page, code);
  await showCommands(page);
  await click(page, 'Set up a terminal');
  await see(dialog(page), 'concord login');
  await page.keyboard.press('Escape');

  // Each address with a part of its concord command, and a text that both commands print.
  const views = [
    ['overview', 'cluster status', 'n1'], ['keys?prefix=app/', 'ls app/', 'app/a'], ['keys?key=app/a', 'get', 'two'],
    ['keys?q=APP', 'find', 'app/a'], ['keys?key=app/a&tab=history', 'history app/a', 'two'],
    [`keys?key=app/a&tab=history&from=${revisions[0]}&to=${revisions[1]}`, 'diff app/a', 'one'],
    ['keys?key=app/a&tab=access', 'can', 'root'], ['history?prefix=app/', 'history --prefix', 'two'],
    [`history?tab=compare&at=${new Date().toISOString()}`, 'diff', ''], ['services', 'service ls', ''], ['locks', 'lock ls', ''],
    ['queues?name=mail', 'queue ls', ''], ['history?since=1d12h&until=1ms', 'history --since 1d12h --until 1ms', 'two'],
    ['leases', 'lease ls', ''], ['permissions', 'token ls', 'alice'], ['permissions?tab=users', 'user ls', 'deployer'],
    ['permissions?tab=roles', 'role ls', ''], ['permissions?tab=self', 'auth status', ''],
  ];
  for (const [address, command, text] of views) {
    await visit(page, `#/${address}`);
    await see(page.locator('.page-foot'), `concord ${command}`);
    const [concord, curl] = await page.locator('.page-foot code').allTextContents();
    for (const line of [concord, `${curl} --fail`]) assert.ok((await cluster.shell(line)).includes(text), line);
  }

  await visit(page, '#/keys?new');
  for (const i of [0, 1]) {
    await page.getByLabel('Name').fill(`new key ${i}`);
    await see(page.locator('.page-foot'), `new key ${i}`);
    await cluster.shell(`cd; echo created > value; ${await page.locator('.page-foot code').nth(i).textContent()}`);
    assert.match(await asRoot(`get 'new key ${i}'`), /created/);
  }
});
