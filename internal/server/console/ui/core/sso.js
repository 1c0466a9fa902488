// The login at an issuer. The whole page goes there and back, because its opener policy prevents a
// popup.

import { call, statusOf } from './api.js';
import { Store } from './store.js';

const storageKey = 'concord-sso';

export const ssoProblem = new Store(/** @type {unknown} */ (undefined));

/** @param {string} issuer */
export async function startSSO(issuer) {
  const { url, attempt } = await call('POST', 'sso-start', { json: { issuer, redirect_uri: new URL('./', location.href).href } });
  sessionStorage.setItem(storageKey, JSON.stringify({ attempt, hash: location.hash }));
  location.assign(url);
}

/** Completes the login if the browser has just returned from an issuer. */
export async function finishSSO() {
  const query = location.search;
  if (!new URLSearchParams(query).has('state')) return;
  history.replaceState(null, '', location.pathname); // keeps the code out of the history and of bookmarks
  try {
    const { attempt, hash } = JSON.parse(sessionStorage.getItem(storageKey) ?? '{}');
    sessionStorage.removeItem(storageKey);
    if (!attempt) throw new Error('this tab has not started the login; start it again');
    if (hash) location.replace(hash);
    await call('POST', 'sso-finish', { json: { attempt, query } });
    await call('GET', 'auth/self').catch((error) => {
      if (statusOf(error) === 401) throw new Error('the browser has not stored the login cookie; use HTTPS, and permit cookies');
    });
  } catch (error) {
    ssoProblem.set(error);
  }
}
