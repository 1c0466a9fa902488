// Reads one page of the table of keys.

import { nameOf, read } from './data.js';

export const pageKeys = 50;
const maxPageBytes = 512 << 10;

/**
 * Adds to a list those values that are small enough together.
 * @param {KeyList} list @param {Params} params @param {AbortSignal} signal
 */
async function addValues(list, params, signal) {
  let [free, first] = [maxPageBytes, 0];
  for (let i = 0; i <= list.keys.length; i++) {
    const bytes = list.keys[i]?.value_bytes ?? Infinity;
    if (bytes <= free) {
      free -= bytes;
      continue;
    }
    const start = first > 0 && { 'start-after': nameOf(list.keys[first - 1]) };
    const run = { ...params, ...start, limit: i - first };
    if (run.limit > 0) list.keys.splice(first, run.limit, ...(await read(run, signal)).keys);
    first = i + 1;
  }
}

/**
 * Is like addValues for a search, whose list has no sizes.
 * @param {KeyList} list @param {Params} params @param {AbortSignal} signal
 */
async function addFoundValues(list, params, signal) {
  const where = `(${params.where}) && len(raw) <= ${Math.floor(maxPageBytes / pageKeys)}`;
  const small = await read({ ...params, where, limit: list.keys.length }, signal);
  const byName = new Map(small.keys.map((item) => [nameOf(item), item]));
  list.keys = list.keys.map((item) => byName.get(nameOf(item)) ?? item);
}

/**
 * Lists keys, with their values unless these are large.
 * @param {Params} params @param {AbortSignal} signal
 */
export async function readPage(params, signal) {
  const list = await read({ limit: pageKeys, ...params, 'keys-only': true, sizes: true }, signal);
  const add = params.where ? addFoundValues : addValues;
  if (list.keys.length > 0) await add(list, { ...params, sizes: true, rev: params.rev ?? list.revision }, signal);
  return list;
}
