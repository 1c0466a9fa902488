// Reads and writes of several keys at one revision.

import { call, get } from '../../core/api.js';
import { toField } from '../../core/bytes.js';
import { announce } from '../../core/live.js';
import { entryOf, millisLeft } from './data.js';

/** @typedef {{ops: number, request_bytes: number}} Limits */

const keysPerRead = 500;

/** @param {AbortSignal} [signal] @returns {Promise<Limits>} */
export const readLimits = (signal) => get('limits', {}, signal);

/**
 * Returns the current entry of each key, or null for a missing one.
 * @param {Bytes[]} keys @param {AbortSignal} signal
 */
export async function readEntries(keys, signal) {
  const step = Math.min((await readLimits(signal)).ops, keysPerRead);
  /** @type {(Entry | null)[]} */
  const entries = [];
  for (let at = 0; at < keys.length; at += step) {
    const readAt = Date.now();
    const then = keys.slice(at, at + step).map((key) => toField('get', key));
    /** @type {{results: KeyList[]}} */
    const { results } = await call('POST', 'txn', { json: { then }, signal });
    entries.push(...results.map(({ keys: [item] }) => (item ? entryOf(item, readAt) : null)));
  }
  return entries;
}

/**
 * Returns the condition that a key is still as it was read. A missing item means a missing key.
 * @param {Bytes} key @param {Item | undefined} item
 */
export const unchanged = (key, item) => ({ ...toField('key', key), mod_revision: item?.mod_revision ?? 0 });

/**
 * Returns the operation that writes a key with the lease or the expiry of an entry.
 * @param {Bytes} key @param {Bytes} value @param {Entry | null} lifetime
 */
export function putLike(key, value, lifetime) {
  const left = millisLeft(lifetime);
  return { ...toField('put', key), ...toField('value', value), lease: lifetime?.item.lease, ttl: left && `${left}ms` };
}

/** The change can be the user's own, if the response to an earlier attempt was lost. */
export const outdatedPreview = () =>
  new Error('the keys have changed since the preview, so this attempt changed nothing. Check the new preview.');

/**
 * Runs a transaction. The error has the status 412 if a condition is false.
 * @param {{if: object[], then: object[]}} json @param {Bytes | undefined} message
 * @returns {Promise<number>} The new revision.
 */
export async function commit(json, message) {
  try {
    return (await call('POST', 'txn', { json, message })).revision;
  } finally {
    announce();
  }
}
