// Names what a change of keys means for running programs, and for keys that expire.

import { html } from '../../lib/preact.js';
import { get } from '../../core/api.js';
import { show, showText, toBytes, toField } from '../../core/bytes.js';
import { count } from '../../core/format.js';
import { useQuery } from '../../core/query.js';
import { prefixScope, scopesAround } from '../../core/rights.js';
import { Notice } from '../../parts/notices.js';
import { Omitted } from '../history/changes.js';
import { selectionOf } from '../history/data.js';
import { nameOf } from './data.js';
import { ownerOf } from './owners.js';

/** @typedef {import('./readers.js').Reader} Reader */

const listedNames = 5;
const listedSkips = 100;

/** @param {string[]} names */
const firstOf = (names) => names.slice(0, listedNames).join(', ') + (names.length > listedNames ? ', …' : '');

/**
 * Shows a text that ends with some keys, if there are any.
 * @param {{text: string, keys: Bytes[]}} props
 */
export const KeyWarning = ({ text, keys }) => keys.length > 0 && html`
  <${Notice} tone="warn">${text} ${count(keys.length, 'key')}: ${firstOf(keys.slice(0, listedNames + 1).map(show))}<//>`;

/** Warns if a key is not a setting. @param {{item: Item | undefined}} props */
export const OwnerWarning = ({ item }) => item && ownerOf(item) && html`
  <${Notice} tone="warn">A running program can depend on this key, because ${ownerOf(item)}.<//>`;

/** Lists the keys that an action leaves alone. @param {{items: Item[], total?: number}} props */
export function Skipped({ items, total = items.length }) {
  const keys = items.slice(0, listedSkips).map((item) => ({ ...toField('key', nameOf(item)), reason: ownerOf(item) }));
  return total > 0 && html`<div><p>This skips ${count(total, 'key')} of running programs:</p><${Omitted} ...${{ keys, total }} /></div>`;
}

/** @param {Reader} reader @param {Bytes[]} keys */
function readsAny(reader, keys) {
  const prefixes = (reader.prefixes ?? []).map(toBytes);
  const singles = (reader.keys ?? []).map(toBytes);
  return keys.some((key) => singles.includes(key) || prefixes.some((prefix) => key.startsWith(prefix)));
}

/**
 * Names the programs that report that they read one of the keys, or any key with the prefix.
 * @param {{keys?: Bytes[], prefix?: Bytes}} props
 */
export function Affected({ keys = [], prefix }) {
  const scopes = prefix === undefined ? scopesAround(keys) : [prefixScope(prefix)];
  const selections = scopes.filter((scope) => scope.prefix).map(selectionOf); // the member lists readers only for a prefix
  const query = useQuery((signal) => Promise.all(selections.map((params) => get('readers', params, signal))), selections);
  /** @type {Reader[]} */
  const all = query.data?.flatMap((list) => list.readers) ?? [];
  const names = new Set(all.filter((reader) => prefix !== undefined || readsAny(reader, keys)).map((reader) => showText(reader.name)));
  return names.size > 0 && html`
    <${Notice} tone="info">This change reaches ${count(names.size, 'running program')}: ${firstOf([...names])}<//>`;
}
