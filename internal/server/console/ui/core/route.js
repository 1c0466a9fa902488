// The address of the current view. It follows the # of the URL, so that a proxy never sees it.

import { queryOf, toBytes } from './bytes.js';
import { Store } from './store.js';

/** @typedef {{view: string, params: Record<string, Bytes | undefined>}} Route */

/** @returns {Route} */
function parse() {
  const [, view, query] = /^#?\/?([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  const pairs = query.split('&').filter(Boolean).map((pair) => {
    const [name, ...value] = pair.split('=');
    return [name, toBytes(value.join('=')).replace(/%([\da-f]{2})/gi, (_, digits) => String.fromCharCode(parseInt(digits, 16)))];
  });
  return { view: view || 'overview', params: Object.fromEntries(pairs) };
}

export const route = new Store(parse());
addEventListener('hashchange', () => route.set(parse()));

/** @param {string} view @param {Params} [params] */
export const link = (view, params = {}) => `#/${view}${queryOf(params)}`;

/**
 * Changes parameters of the current view, without a new entry in the history of the browser.
 * @param {Route['params']} changed
 */
export function amend(changed) {
  const { view, params } = route.value;
  const next = { ...params, ...changed };
  history.replaceState(null, '', link(view, next));
  route.set({ view, params: next });
}

/** @param {string} target A result of link. */
export function go(target) {
  location.hash = target;
}
