// Reads and writes of keys.

import { ApiError, call, clusterID, jsonOf, send, statusOf } from '../../core/api.js';
import { field, percentEncode, toBytes } from '../../core/bytes.js';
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

/**
 * Returns the parameters with which a write keeps the lease or the remaining TTL of a key.
 * @param {Entry | null} entry
 */
export function lifetimeOf(entry) {
  const { lease, ttl_ms: left } = entry?.item ?? {};
  return { lease, ttl: entry && left ? `${Math.max(1, Math.ceil((left + entry.readAt - Date.now()) / 1000))}s` : undefined };
}

/**
 * Returns the header with which a write fails if the key has changed.
 * @param {Entry | null} base
 * @returns {[string, string]}
 */
export const conditionOf = (base) => (base ? ['If-Match', `"${base.item.mod_revision}"`] : ['If-None-Match', '*']);

/**
 * Reads a key again, and fails like a write if it differs from base. The revision alone can repeat
 * in a new cluster, and after a member has started with an old copy of its data.
 * @param {Bytes} key @param {Entry} base
 */
async function readUnchanged(key, base) {
  const now = await readEntry(key);
  if (now?.cluster === base.cluster && now.item.mod_revision === base.item.mod_revision && now.value === base.value) return now;
  throw new ApiError(412, { message: 'the key has changed' });
}

/**
 * Replaces or deletes base. The error has the status 412 if the key has changed.
 * @param {'PUT' | 'DELETE'} method @param {Bytes} key @param {Entry | null} base
 * @param {{body?: BodyInit, message?: string, ttl?: string}} options
 * @returns {Promise<number>} The new revision.
 */
export async function changeKey(method, key, base, { body, message, ttl } = {}) {
  const headers = Object.fromEntries([conditionOf(base), ...message ? [['Concord-Message', percentEncode(toBytes(message))]] : []]);
  try {
    const now = base && await readUnchanged(key, base);
    const lifetime = method === 'PUT' && { ...lifetimeOf(now), ...(ttl && { ttl }) };
    return (await call(method, 'keys', { params: { key, ...lifetime }, body, headers })).revision;
  } finally {
    announce([key]);
  }
}

/** Saves a file with the browser. @param {Blob} blob @param {string} name */
export function download(blob, name) {
  const anchor = Object.assign(document.createElement('a'), { href: URL.createObjectURL(blob), download: name });
  anchor.click();
  setTimeout(() => URL.revokeObjectURL(anchor.href), 60_000);
}
