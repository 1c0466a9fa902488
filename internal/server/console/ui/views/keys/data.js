// Reads and writes of keys.

import { ApiError, call, clusterID, jsonOf, send, statusOf } from '../../core/api.js';
import { field } from '../../core/bytes.js';
import { announce } from '../../core/live.js';
import { may, prefixScope } from '../../core/rights.js';
import { consistency } from '../../core/session.js';
import { Store } from '../../core/store.js';
import { maxShownBytes } from '../../editor/values.js';

export const reservedPrefix = '_concord/';

/** Describes a gap in the history that a read at the revision rev has met. */
export const historyGap = new Store({ rev: '', text: '' });

/**
 * Sends GET /v1/keys.
 * @param {Params} params
 * @param {AbortSignal} [signal]
 * @returns {Promise<KeyList & Item>}
 */
export async function read(params, signal) {
  const response = await send('GET', 'keys', { params: { ...params, consistency: consistency() }, signal });
  const text = response.headers.get('Concord-History-Gap');
  if (text) historyGap.set({ rev: String(params.rev), text });
  return jsonOf(response);
}

/** @param {Item} item */
export const isLevel = (item) => item.count !== undefined;
/** @param {Item} item */
export const nameOf = (item) => field(item, isLevel(item) ? 'prefix' : 'key');

/** @param {Item} item With its value. @param {number} readAt @returns {Entry} */
export function entryOf(item, readAt) {
  const value = field(item, 'value');
  return { item, value, size: value.length, readAt, cluster: clusterID.value };
}

/**
 * Returns null if the key does not exist.
 * @param {Bytes} key
 * @param {string} [rev]
 * @param {AbortSignal} [signal]
 * @returns {Promise<Entry | null>}
 */
export async function readEntry(key, rev, signal) {
  const cluster = clusterID.value;
  if (may('read', prefixScope(key))) { // a list tells the size without the value
    const [item] = (await read({ prefix: key, limit: 1, 'keys-only': true, sizes: true, rev }, signal)).keys;
    if (!item || nameOf(item) !== key) return null;
    const size = item.value_bytes ?? 0;
    if (size > maxShownBytes) return { item, size, readAt: Date.now(), cluster };
  }
  try {
    const item = await read({ key, rev }, signal);
    const value = field(item, 'value');
    return { item, value: value.length > maxShownBytes ? undefined : value, size: value.length, readAt: Date.now(), cluster };
  } catch (error) {
    if (statusOf(error) === 404) return null;
    throw error;
  }
}

/** Returns the remaining TTL, which is never 0, or undefined. @param {Entry | null} entry */
export const millisLeft = (entry) => (entry?.item.ttl_ms ? Math.max(1, entry.item.ttl_ms + entry.readAt - Date.now()) : undefined);

/** @param {Entry | null} entry */
export const isTemporaryEntry = (entry) => Boolean(entry?.item.lease || entry?.item.ttl_ms);

/**
 * Returns the parameters with which a write keeps the lease or the remaining TTL of a key.
 * @param {Entry | null} entry
 */
export function lifetimeOf(entry) {
  const left = millisLeft(entry);
  return { lease: entry?.item.lease, ttl: left && `${Math.ceil(left / 1000)}s` };
}

/**
 * Returns the header with which a write fails if the key has changed.
 * @param {Entry | null} base
 * @returns {[string, string]}
 */
export const conditionOf = (base) => (base ? ['If-Match', `"${base.item.mod_revision}"`] : ['If-None-Match', '*']);

/**
 * The revision alone can repeat in a new cluster, and after a member has started with an old copy
 * of its data.
 * @param {Entry | null} a @param {Entry | null} b
 */
export const isSameEntry = (a, b) => a?.cluster === b?.cluster && a?.item.mod_revision === b?.item.mod_revision && a?.value === b?.value;

/**
 * Replaces or deletes base. The error has the status 412 if the key has changed.
 * @param {'PUT' | 'DELETE'} method @param {Bytes} key @param {Entry | null} base
 * @param {{body?: BodyInit, message?: Bytes, lifetime?: {ttl?: Bytes}}} options Without lifetime,
 *   the key keeps its lease or expiry.
 * @returns {Promise<number>} The new revision.
 */
export async function changeKey(method, key, base, { body, message, lifetime }) {
  const headers = Object.fromEntries([conditionOf(base)]);
  try {
    const now = base && await readEntry(key);
    if (!isSameEntry(base, now)) throw new ApiError(412, { message: 'the key has changed' });
    const kept = method === 'PUT' && { ...lifetimeOf(now), expires: now?.item.expires };
    return (await call(method, 'keys', { params: { key, ...lifetime ?? kept }, body, headers, message })).revision;
  } finally {
    announce([key]);
  }
}

/**
 * Throws an error of changeKey in words for a dialog. The earlier change can be the user's own, if
 * its response was lost.
 * @param {unknown} error @returns {never}
 */
export function explainConflict(error) {
  if (statusOf(error) !== 412) throw error;
  throw new Error('the key has changed since you opened this dialog, so this attempt changed nothing. Check the key.');
}

/** Saves a file with the browser. @param {Blob} blob @param {string} name */
export function download(blob, name) {
  const anchor = Object.assign(document.createElement('a'), { href: URL.createObjectURL(blob), download: name });
  anchor.click();
  setTimeout(() => URL.revokeObjectURL(anchor.href), 60_000);
}
