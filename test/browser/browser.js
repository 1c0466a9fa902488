// Operates the console in the Chromium of the system.

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { after } from 'node:test';
import { chromium } from 'playwright-core';
import { Cluster, eventually, timeout } from './cluster.js';

function findChromium() {
  const paths = process.env.PATH.split(delimiter).flatMap((dir) => ['chromium', 'chromium-browser'].map((name) => join(dir, name)));
  const path = process.env.CHROMIUM ?? paths.find((candidate) => existsSync(candidate));
  assert.ok(path, 'Chromium is missing: install the package chromium, or set the variable CHROMIUM');
  return path;
}

let launched;
after(async () => (await launched)?.close());

/** Starts a cluster that ends with the test. */
export async function startCluster(t, size, flags) {
  const cluster = await Cluster.start(size, flags);
  t.after(() => cluster.stop());
  return cluster;
}

/**
 * Opens a page with new cookies. The test fails if a script throws an error or opens a message box,
 * if the page violates its Content Security Policy, or if it contacts another host.
 */
export async function openPage(t, url, { otherOrigins = [], ...options } = {}) {
  const args = ['--disable-gpu', '--disable-quic', '--disable-background-networking', '--disable-component-update'];
  launched ??= chromium.launch({ executablePath: findChromium(), args });
  const context = await (await launched).newContext({ viewport: { width: 1360, height: 800 }, ...options });
  context.setDefaultTimeout(timeout);
  const faults = [];
  context.on('weberror', (error) => faults.push(error.error().stack || String(error.error())));
  context.on('console', (message) => message.type() === 'error' && !message.text().startsWith('Failed to load') &&
    faults.push(message.text()));
  const origins = [new URL(url).origin, ...otherOrigins];
  context.on('request', (request) => !origins.includes(new URL(request.url()).origin) && faults.push(`request to ${request.url()}`));
  context.on('dialog', (dialog) => {
    if (dialog.type() !== 'beforeunload') faults.push(`message box ${dialog.message()}`);
    return dialog.accept();
  });
  t.after(async () => {
    await context.close();
    assert.deepEqual(faults, []);
  });
  const page = await context.newPage();
  await page.goto(url);
  return page;
}

/**
 * Lets a test import single modules of the console. A member serves only their bundle, which has
 * its own copy of their state.
 */
export async function withModules(page) {
  const pathOf = (route) => join(import.meta.dirname, '../../internal/server/console', new URL(route.request().url()).pathname);
  await page.route('**/ui/**/*.js', (route) => route.fulfill({ path: pathOf(route) }));
  return page;
}

export const click = (scope, name, role = 'button') => scope.getByRole(role, { name, exact: true }).click();
export const see = (scope, text) => scope.getByText(text).first().waitFor();
export const dialog = (page) => page.getByRole('dialog').last();
export const row = (page, name) => page.getByRole('treeitem').filter({ has: page.getByTitle(name, { exact: true }) });
export const visit = (page, address) => page.evaluate((hash) => (location.hash = hash), address);

/** Presses the main button of the open dialog, and waits until the dialog has closed. */
export async function confirm(page, name) {
  await click(dialog(page), name);
  await page.getByRole('dialog').waitFor({ state: 'detached' });
}

/** Types at the end of a line of the editor. The first line is 0. */
export async function typeInLine(page, line, text) {
  await page.getByRole('textbox', { name: 'Edit the value' }).locator('.cm-line').nth(line).click();
  await page.keyboard.press('End');
  await page.keyboard.type(text);
}

/** Replaces a value in the table of keys, without saving it. */
export async function editInTable(page, key, text) {
  await page.getByTitle(`Edit ${key}`, { exact: true }).click();
  await page.getByLabel(`Value of ${key}`).fill(text);
  await page.keyboard.press('Enter');
}

/** Returns the shell commands of a dialog, even if they are folded. */
export const commandsOf = (scope) => scope.locator('.command code').allTextContents();

/** Unfolds the shell commands of all views. */
export async function showCommands(page) {
  const commands = page.locator('.page-foot details');
  if (await commands.getAttribute('open') === null) await commands.locator('summary').click();
}

export async function logInWithToken(page, token) {
  await click(page, 'Access token');
  await page.getByLabel('Token', { exact: true }).fill(token);
  await click(page, 'Log in');
}

/** Waits until the start of an element is in the window, and no other element covers it. */
export const onScreen = (locator) => eventually(async () => assert.ok(await locator.evaluate((element) => {
  const { x, y, height } = element.getBoundingClientRect();
  return (element.getRootNode().host ?? element).contains(document.elementFromPoint(x + 8, y + height / 2));
}), `${locator} is not on the screen`));
