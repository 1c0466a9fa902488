// The caller and the cluster status, which every view needs.

import { call, clusterID, get, isTemporary, loginNeeded, statusOf, urlOf } from './api.js';
import { amend, route } from './route.js';
import { markSecretKeys } from './secrets.js';
import { Store, useStore } from './store.js';
import { sleep, untilVisible } from './wait.js';

const pollMillis = 2000;
const timeoutMillis = 8000;

export const self = new Store(/** @type {Self | undefined} */ (undefined));
export const status = new Store(/** @type {Status | undefined} */ (undefined));
export const identity = new Store(/** @type {Identity | undefined} */ (undefined));
export const loginPage = new Store(/** @type {LoginPage | undefined} */ (undefined));
/** The user of the client certificate, or ''. */
export const certificate = new Store(/** @type {string | undefined} */ (undefined));
/** The error of the last request for the status. While it is set, the status is outdated. */
export const outage = new Store(/** @type {unknown} */ (undefined));
/** The tone of the headline while the overview is open. It also covers services and queues. */
export const headlineTone = new Store(/** @type {Tone | undefined} */ (undefined));
/** A problem that no open view or dialog can show. It remains until the user hides it. */
export const pageProblem = new Store(/** @type {unknown} */ (undefined));
/**
 * Increases when all views must load their data again, for example after a login or the loss of the
 * quorum.
 */
export const epoch = new Store(0);

/** Returns the level of reads. Without a quorum, the views show the local state of the member. */
export const consistency = () => (status.value?.health.serving === false ? 'eventual' : undefined);

/** Returns the member that serves the page. */
export const ownMember = () => status.value?.members.find((member) => member.id === status.value?.asked);

/** Returns the name of the cluster. The address replaces a missing name. */
export function useClusterName() {
  const [page, known] = [useStore(loginPage), useStore(identity)];
  return page?.cluster || known?.name || location.host + location.pathname.replace(/\/ui\/[^/]*$/, '');
}

export const byCertificate = () => Boolean(certificate.value) && certificate.value === self.value?.name;

/**
 * Answers whether the cluster is healthy.
 * @param {Status} status @param {unknown} outage The error that has made the status outdated.
 * @returns {{tone: Tone, word: string}}
 */
export function verdict({ health, alarms }, outage) {
  if (outage) return { tone: 'bad', word: 'Unknown' };
  if (!health.serving) return { tone: 'bad', word: 'Unavailable' };
  if (health.unknown) return { tone: 'warn', word: 'Unknown' };
  const hasWarnings = health.notes.length > (health.info_notes ?? 0);
  const flawed = health.voters_up < health.voters || hasWarnings || alarms.length > 0;
  return flawed ? { tone: 'warn', word: 'Needs attention' } : { tone: 'good', word: 'Healthy' };
}

/** Tells the tabs that wait for a login about one. A channel does not receive its own messages. */
const [logins, loginSender] = [new BroadcastChannel('concord-login'), new BroadcastChannel('concord-login')];

const circumstances = () => JSON.stringify([self.value, status.value?.cluster_id, consistency(), !outage.value, loginNeeded.value]);

/**
 * Not every program that serves the console has this route.
 * @param {AbortSignal} signal
 * @returns {Promise<Identity>}
 */
const readIdentity = (signal) => get('cluster/identity', {}, signal)
  .catch((error) => (isTemporary(error) || statusOf(error) === 401 ? Promise.reject(error) : { name: '' }));

/** After an error, the next refresh tries again. @param {AbortSignal} signal */
const readLoginPage = (signal) => get('login', {}, signal).then((page) => loginPage.set(page), () => {});

/**
 * Without the header Concord-Cookie, a member ignores the login cookie.
 * @param {AbortSignal} signal
 */
async function readCertificate(signal) {
  const response = location.protocol === 'https:' && await fetch(urlOf('auth/self'), { signal, cache: 'no-store' });
  if (!response || response.status === 401) certificate.set('');
  else if (response.ok) certificate.set((await response.json()).name);
}

/**
 * Makes the page show a cluster. The revisions in the address have another meaning in a new one.
 * @param {string} id
 */
function adoptCluster(id) {
  if (clusterID.value) {
    if (route.value.view === 'keys') amend({ rev: undefined, from: undefined, to: undefined });
    pageProblem.set('another cluster now responds at this address, for example after a restore. ' +
      'The page shows its data, and has closed all dialogs. Unsaved text remains.');
  }
  clusterID.set(id);
}

export async function refreshCluster() {
  const before = self.value && circumstances();
  try {
    const signal = AbortSignal.timeout(timeoutMillis);
    if (!loginPage.value || loginNeeded.value || outage.value) await readLoginPage(signal);
    if (certificate.value === undefined) await readCertificate(signal).catch(() => {});
    // Ask this route first. Without a login, refusals of the others would count as a problem.
    const caller = await get('auth/self', {}, signal);
    const [cluster, known] = await Promise.all([
      get('cluster/status', {}, signal), identity.value ?? readIdentity(signal),
      // After an error, the last rules remain.
      get('cluster/secret-keys', {}, signal).then(({ expression }) => markSecretKeys(expression), () => {}),
    ]);
    const replaced = clusterID.value && clusterID.value !== cluster.cluster_id;
    if (replaced) await readLoginPage(signal);
    identity.set(replaced ? await readIdentity(signal) : known);
    if (clusterID.value !== cluster.cluster_id) adoptCluster(cluster.cluster_id);
    if (JSON.stringify(caller) !== JSON.stringify(self.value)) self.set(caller);
    status.set(cluster);
    outage.set(undefined);
    if (!before || loginNeeded.value) loginSender.postMessage('');
    if (loginNeeded.value) loginNeeded.set(false); // also after a login in another tab
  } catch (error) {
    outage.set(statusOf(error) === 401 ? undefined : error);
  }
  if (before && before !== circumstances()) epoch.set(epoch.value + 1);
}

/** Waits for a login in this or another tab, or until the user returns to this one. */
function untilLoginIsLikely() {
  const listeners = new AbortController();
  return new Promise((resolve) => {
    logins.addEventListener('message', resolve, listeners);
    document.addEventListener('visibilitychange', resolve, listeners);
  }).then(() => listeners.abort());
}

/** Polls the status while the user is logged in. These requests also renew a login token. */
export async function followCluster() {
  for (;;) {
    await refreshCluster();
    await sleep(pollMillis);
    if (loginNeeded.value && !outage.value) await untilLoginIsLikely();
    await untilVisible();
  }
}

/**
 * @param {{user: string, password: string} | {token: string}} [credentials] The default is the
 *   client certificate.
 */
export async function logIn(credentials) {
  await call(credentials ? 'POST' : 'DELETE', 'login', { json: credentials });
  await refreshCluster();
  if (loginNeeded.value) throw new Error('the browser has not stored the login cookie; permit cookies for this site');
}

export async function logOut() {
  await call('DELETE', 'login');
  location.reload(); // removes all data of this user from the page
}
