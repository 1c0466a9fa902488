// Checks every view with axe-core in light mode, in dark mode and on a narrow screen. If the
// variable SCREENSHOTS names a directory, the test also saves a picture of each view there.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import axe from 'axe-core';
import { logInWithToken, openPage, see, startCluster } from './browser.js';
import { addSampleData } from './sample.js';
import { appearances, showScenes } from './scenes.js';

async function problemsOf(page) {
  if (!await page.evaluate(() => 'axe' in window)) await page.evaluate(axe.source);
  return page.evaluate(async () => {
    const { violations } = await window.axe.run({ resultTypes: ['violations'], preload: false });
    const serious = violations.filter(({ impact }) => impact === 'serious' || impact === 'critical');
    const problems = serious.map(({ id, nodes }) => `${id} at ${nodes[0].target}: ${nodes[0].failureSummary}`);
    return document.documentElement.scrollWidth > innerWidth ? [...problems, 'the page is wider than the screen'] : problems;
  });
}

for (const [appearance, options] of Object.entries(appearances)) {
  test(`all views are accessible: ${appearance}`, async (t) => {
    const cluster = await startCluster(t, 3);
    await cluster.enableAuth();
    await addSampleData(cluster);
    const page = await openPage(t, cluster.url, options);
    let problems = 0;
    async function inspect(scene) {
      if (process.env.SCREENSHOTS) await page.screenshot({ path: join(process.env.SCREENSHOTS, `${appearance}-${scene}.png`) });
      for (const problem of await problemsOf(page)) {
        console.error(`${appearance}, ${scene}: ${problem}`);
        problems++;
      }
    }
    await see(page, 'Log in to Concord');
    await inspect('login');
    await logInWithToken(page, cluster.token);
    await showScenes(page, cluster, inspect);
    assert.equal(problems, 0);
  });
}
