import { link, route } from '../../core/route.js';

/** Keeps the search and the past state. @param {Params} params */
export function keysLink(params) {
  const { q, mode, within, rev, at, internal } = route.value.params;
  return link('keys', { q, mode, within, rev, at, internal, ...params });
}

/** @param {Bytes} key */
export const parentOf = (key) => key.slice(0, key.lastIndexOf('/') + 1);
