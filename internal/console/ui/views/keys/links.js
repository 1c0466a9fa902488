// Addresses within the view of the keys.

import { link, route } from '../../core/route.js';

/** Returns a link that keeps the search and the past state. @param {Params} params */
export function keysLink(params) {
  const { q, mode, within, rev, at } = route.value.params;
  return link('keys', { q, mode, within, rev, at, ...params });
}

/** Returns the prefix up to the last slash. @param {Bytes} key */
export const parentOf = (key) => key.slice(0, key.lastIndexOf('/') + 1);
