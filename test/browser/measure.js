// Measures the console with KEYS (1000000) keys: the size and the time of the first view, the time
// of a jump, and the CPU time that an open page costs the member while 100 visible keys change per
// second. It needs Linux.

import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { openPage, row, see, startCluster, visit } from './browser.js';

const keys = Number(process.env.KEYS ?? 1_000_000);
const seconds = 20;
const nameOf = (i) => String(i).padStart(7, '0');

/** Returns the CPU time of a process in milliseconds. */
function cpuTime(pid) {
  const fields = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ')[1].split(' ');
  return 10 * (Number(fields[11]) + Number(fields[12]));
}

/** Returns the share of a core that the member uses during the writes, in percent. */
async function loadOf(cluster) {
  const { pid } = cluster.members[0].process;
  const [began, before] = [Date.now(), cpuTime(pid)];
  const writes = [];
  for (let i = 0; i < 100 * seconds; i++) {
    writes.push(cluster.put(`k/${nameOf(i % 20)}`, String(i)));
    await sleep(began + 10 * i - Date.now());
  }
  await Promise.all(writes);
  return 100 * (cpuTime(pid) - before) / (Date.now() - began);
}

async function timed(action) {
  const began = performance.now();
  await action();
  return `${Math.round(performance.now() - began)} ms`;
}

/**
 * Opens an address, and returns the time until an element exists, and the console's files until
 * then.
 */
async function load(page, url, selector) {
  await page.goto(url, { waitUntil: 'commit' });
  return page.evaluate(async (wanted) => {
    do await new Promise(requestAnimationFrame); while (!document.querySelector(wanted));
    const files = performance.getEntries().filter(({ name }) => name.includes('/ui/'));
    return { ms: performance.now(), files: files.length, bytes: files.reduce((sum, f) => sum + f.encodedBodySize, 0) };
  }, selector);
}

test('first view', async (t) => {
  const cluster = await startCluster(t);
  const [empty, first] = [[], []];
  for (let round = 0; round < 5; round++) {
    const page = await openPage(t, `${cluster.url}/livez`); // with an empty cache
    await sleep(round === 0 ? 5000 : 1000); // Chromium is still busy with its start
    empty.push(await load(page, `${cluster.url}/livez`, 'body'));
    first.push(await load(page, `${cluster.url}/ui/`, '.verdict'));
    await page.close();
  }
  const times = (rounds) => `${rounds.map(({ ms }) => Math.round(ms)).join(', ')} ms`;
  t.diagnostic(`empty page: ${times(empty)}`);
  t.diagnostic(`first view: ${times(first)}; ${first[0].files} files, ${Math.round(first[0].bytes / 1024)} KiB`);
});

test('many keys', async (t) => {
  const cluster = await startCluster(t);
  await cluster.run(['load', '-'], Array.from({ length: keys }, (_, i) => `{"key":"k/${nameOf(i)}","value":"${i}"}\n`).join(''));
  await sleep(5000); // the member writes a snapshot
  const alone = await loadOf(cluster);

  const page = await openPage(t, `${cluster.url}/ui/`);
  await page.locator('.verdict').waitFor();
  const open = (address, name) => timed(() => visit(page, address).then(() => row(page, name).waitFor()));
  t.diagnostic(`open a folder with ${keys} keys: ${await open('#/keys?prefix=k/', nameOf(5))}`);
  await see(page, 'Live');
  const watched = await loadOf(cluster);
  t.diagnostic(`member with 100 writes per second: ${alone.toFixed(1)} % of a core, with the page ${watched.toFixed(1)} %`);
  t.diagnostic(`jump to the middle: ${await open(`#/keys?mode=jump&q=k/${nameOf(keys / 2)}`, nameOf(keys / 2))}`);
});
