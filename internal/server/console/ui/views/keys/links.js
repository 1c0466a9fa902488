import { link, route } from '../../core/route.js';

/** Keeps the past state, and the search unless the link opens a folder. @param {Params} params */
export function keysLink(params) {
  const { q, mode, within, rev, at, internal } = route.value.params;
  const search = params.prefix === undefined && { q, mode, within };
  return link('keys', { ...search, rev, at, internal, ...params });
}

/** @param {Bytes} key */
export const parentOf = (key) => key.slice(0, key.lastIndexOf('/') + 1);
