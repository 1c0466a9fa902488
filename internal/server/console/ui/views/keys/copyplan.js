// Compares two keys or folders, and builds the transaction of a copy or a rename. The rules are
// those of 'concord cp' and 'concord mv'.

import { show, toField } from '../../core/bytes.js';
import { count, size } from '../../core/format.js';
import { may } from '../../core/rights.js';
import { entryOf, millisLeft, nameOf, read, readEntry, reservedPrefix } from './data.js';
import { ownerOf } from './owners.js';
import { putLike, readLimits, unchanged } from './transaction.js';

/** @typedef {{source: Bytes, target: Bytes, prefix: boolean}} Sides */
/**
 * A key with its name on both sides. kind is the change that makes the target equal to the source.
 * @typedef {{from: Bytes, to: Bytes, source: Entry | null, target: Entry | null,
 *   kind: KeyChange['change'] | 'same'}} Pair
 */
/** @typedef {Awaited<ReturnType<typeof compare>>} Plan */

const maxKeys = 10_000;
const maxBytes = 32 << 20;
const pageKeys = 500;
/** A copy gets a remaining TTL, so its expiry is not exact. */
const expiryToleranceMillis = 2000;

/** Returns why two names cannot be compared, or ''. @param {Sides} sides */
export function problemOf({ source, target, prefix }) {
  if (source === target) return 'Choose another name.';
  if ([source, target].some((name) => name.startsWith(reservedPrefix))) return `The keys below ${reservedPrefix} are reserved for Concord.`;
  if (prefix && !target.endsWith('/')) return 'A folder ends with /.';
  if (prefix && (source.startsWith(target) || target.startsWith(source))) return 'One folder must not contain the other.';
  if (!prefix && target.endsWith('/') && !source.endsWith('/')) return 'Write the whole name of the key.';
  return may('read', { name: target, prefix }) ? '' : 'You may not read this name.';
}

/**
 * Returns the entries of a folder by the rest of their names. Internal keys have no values, and
 * unlisted counts those that the result omits.
 * @param {Bytes} prefix @param {number | undefined} rev @param {AbortSignal} [signal]
 */
async function readFolder(prefix, rev, signal) {
  /** @type {Map<Bytes, Entry>} */
  const entries = new Map();
  let bytes = 0;
  let unlisted = 0;
  let after;
  for (let more = true; more;) {
    const readAt = Date.now();
    const page = await read({ prefix, rev, limit: pageKeys, 'hide-internal': true, 'start-after': after }, signal);
    for (const item of page.keys) {
      const entry = entryOf(item, readAt);
      entries.set(nameOf(item).slice(prefix.length), entry);
      bytes += entry.size;
    }
    if (entries.size > maxKeys || bytes > maxBytes) {
      throw new Error(`the console compares folders of up to ${count(maxKeys, 'key')} and ${size(maxBytes)}; ` +
        'choose a smaller folder, or use the shell command');
    }
    unlisted += page.hidden ?? 0;
    rev ??= page.revision;
    more = Boolean(page.more);
    after = nameOf(page.keys.at(-1) ?? {});
  }
  const names = unlisted > 0 ? (await read({ prefix, rev, limit: maxKeys, 'keys-only': true }, signal)).keys : [];
  for (const item of names.filter((one) => !entries.has(nameOf(one).slice(prefix.length)))) {
    entries.set(nameOf(item).slice(prefix.length), entryOf(item, Date.now()));
    unlisted--;
  }
  return { entries, unlisted: Math.max(0, unlisted), rev };
}

/**
 * Is like readFolder for a single key.
 * @param {Bytes} key @param {number | undefined} rev @param {AbortSignal} [signal]
 */
async function readKey(key, rev, signal) {
  const entry = await readEntry(key, undefined, signal);
  if (entry && entry.value === undefined) throw new Error(`${show(key)} is too large for the console; use the shell command`);
  return { entries: new Map(entry ? [['', entry]] : []), unlisted: 0, rev };
}

/** @param {Entry | null} source @param {Entry | null} target @returns {Pair['kind']} */
function kindOf(source, target) {
  if (!source) return 'delete';
  if (!target) return 'create';
  const [a, b] = [millisLeft(source), millisLeft(target)];
  const sameExpiry = a && b ? Math.abs(a - b) <= expiryToleranceMillis : a === b;
  return source.value === target.value && sameExpiry ? 'same' : 'update';
}

/** @param {Sides} sides @param {AbortSignal} [signal] */
export async function compare(sides, signal) {
  const readSide = sides.prefix ? readFolder : readKey;
  const sources = await readSide(sides.source, undefined, signal);
  const targets = await readSide(sides.target, sources.rev, signal);
  if (sources.entries.size === 0) throw new Error(`${show(sides.source)} does not exist`);
  /** @type {Pair[]} */
  const pairs = [];
  /** @type {Item[]} */
  const skipped = [];
  for (const name of [...new Set([...sources.entries.keys(), ...targets.entries.keys()])].sort()) {
    const source = sources.entries.get(name) ?? null;
    const target = targets.entries.get(name) ?? null;
    const to = sides.target + name;
    const result = { ...toField('key', to), ttl_ms: source?.item.ttl_ms };
    const owned = [source?.item, target?.item, result].find((item) => item && ownerOf(item));
    if (owned) skipped.push(owned);
    else pairs.push({ from: sides.source + name, to, source, target, kind: kindOf(source, target) });
  }
  return { pairs, skipped, skippedKeys: skipped.length + sources.unlisted + targets.unlisted, limits: await readLimits(signal) };
}

/**
 * Returns a text that changes with each key of both sides, except for skipped ones.
 * @param {Plan} plan
 */
export const stateOf = ({ pairs }) =>
  JSON.stringify(pairs.map(({ to, source, target }) => [to, source?.item.mod_revision, target?.item.mod_revision]));

/** @param {Pair} pair */
const conditionsOf = ({ from, to, source, target }) => [unchanged(from, source?.item), unchanged(to, target?.item)];

/**
 * Returns why the chosen pairs do not fit into one transaction, or ''.
 * @param {Plan} plan
 * @param {Pair[]} chosen
 */
export function excessOf({ limits }, chosen) {
  const most = Math.floor(limits.ops / 2);
  const bytes = chosen.reduce((sum, { from, to, source }) => sum + 2 * (from.length + to.length) + (source?.size ?? 0), 0);
  const excess = (/** @type {string} */ limit, /** @type {string} */ needed) =>
    `One transaction holds ${limit}, but this change has ${needed}.`;
  if (chosen.length > most) return excess(`${count(most, 'key')} (half of max-txn-ops)`, count(chosen.length, 'key'));
  return bytes > limits.request_bytes ? excess(`${size(limits.request_bytes)} (max-request-bytes)`, size(bytes)) : '';
}

/**
 * Returns the writes for the chosen pairs. A write without an entry deletes its key.
 * @param {Pair[]} chosen @param {boolean} move
 * @returns {{key: Bytes, value?: Bytes, entry: Entry | null}[]}
 */
export const writesOf = (chosen, move) => chosen.flatMap(({ from, to, source, kind }) => [
  ...kind === 'same' ? [] : [{ key: to, value: source?.value, entry: source }],
  ...move && source ? [{ key: from, entry: null }] : [],
]);

/**
 * The conditions cover all compared keys if they fit, and otherwise the chosen ones.
 * @param {Plan} plan @param {Pair[]} chosen @param {boolean} move
 */
export function transactionOf({ pairs, limits }, chosen, move) {
  const compared = 2 * pairs.length <= limits.ops ? pairs : chosen;
  const then = writesOf(chosen, move).map(({ key, value = '', entry }) => (entry ? putLike(key, value, entry) : toField('delete', key)));
  return { if: compared.flatMap(conditionsOf), then };
}
