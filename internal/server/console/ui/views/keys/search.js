// The search for keys, which the member evaluates.

import { html, useLayoutEffect, useState } from '../../lib/preact.js';
import { show, toBytes, toText } from '../../core/bytes.js';
import { concord, curl, sequence } from '../../core/commands.js';
import { count, sentence } from '../../core/format.js';
import { useLive } from '../../core/live.js';
import { useQuery } from '../../core/query.js';
import { contains, keyScope, may, prefixScope, readableScopes } from '../../core/rights.js';
import { go, link } from '../../core/route.js';
import { valueOf } from '../../parts/dialog.js';
import { showsInternal } from '../../parts/filter.js';
import { Icon } from '../../parts/icon.js';
import { Loaded } from '../../parts/notices.js';
import { nameOf, readEntry, reservedPrefix } from './data.js';
import { InternalKeys } from './internal.js';
import { keysLink } from './links.js';
import { pageKeys, readPage } from './page.js';
import { KeyTable, Pages } from './table.js';

/** @typedef {{params: Record<string, Bytes | undefined>}} Props */

const modes = [
  { mode: 'name', label: 'Name', hint: 'Search names' },
  { mode: 'value', label: 'Value', hint: 'Search values' },
  { mode: 'where', label: 'Condition', hint: 'port > 1024 && env == "prod"' },
  { mode: 'jump', label: 'Go to', hint: 'app/config' },
];

/**
 * Reports whether the page has a search with results.
 * @param {Props['params']} params
 */
export const isSearch = ({ q, mode }) => Boolean(q) && mode !== 'jump';

/** @param {Props['params']} params */
function conditionOf({ q = '', mode }) {
  if (mode === 'where') return q;
  const text = JSON.stringify(toText(q) ?? q);
  const fold = /\u03c3/iu.test(text) ? 'upper' : 'lower'; // for the final sigma
  return toBytes(`${fold}(${mode === 'value' ? 'raw' : 'key'}) contains ${fold}(${text})`);
}

/** @param {Props['params']} params */
const prefixesOf = ({ within }) => (within ? [within] : readableScopes().filter((scope) => scope.prefix).map((scope) => scope.name));

/** @param {Props['params']} params @returns {Equivalent} */
export function searchCommands(params) {
  const [where, { rev }] = [conditionOf(params), params];
  return sequence(prefixesOf(params).map((name) => name || undefined).map((prefix) => ({
    concord: concord('find', prefix ? [prefix, where] : [where], { prefix: Boolean(prefix), rev }),
    curl: curl('GET', 'keys', { params: { prefix, where, rev } }),
  })));
}

/**
 * Returns the parameters that open a readable name for which the tree has no folder.
 * @param {Bytes} name
 */
function outsideOfTree(name) {
  if (readableScopes().some((scope) => scope.prefix && contains(scope, name))) return {};
  return name.endsWith('/') && may('read', prefixScope(name)) ? { prefix: name } : { key: may('read', keyScope(name)) && name };
}

/** @param {Props} props */
export function SearchForm({ params }) {
  const [text, setText] = useState('');
  const [mode, setMode] = useState(params.mode ?? 'name');
  useLayoutEffect(() => setText(toText(params.q ?? '') ?? ''), [params.q]);
  useLayoutEffect(() => setMode((chosen) => params.mode ?? chosen), [params.mode]);
  /** @param {string} q @param {string} chosen */
  function search(q, chosen) {
    const { rev, at, key, prefix, internal } = params;
    const name = toBytes(q);
    if (!q) go(link('keys', { key, prefix: key ? undefined : prefix ?? params.within, rev, at }));
    else if (chosen !== 'jump') go(link('keys', { q: name, mode: chosen, within: prefix ?? params.within, rev, at, internal }));
    else go(link('keys', { q: name, mode: chosen, ...outsideOfTree(name), rev, at }));
  }
  /** @param {Event} event */
  function onInput(event) {
    setText(valueOf(event));
    if (!valueOf(event) && params.q) search('', mode);
  }
  /** @param {Event} event */
  function onMode(event) {
    setMode(valueOf(event));
    if (text) search(text, valueOf(event));
  }
  return html`
    <form class="key-search" role="search" onSubmit=${(/** @type {Event} */ event) => { event.preventDefault(); search(text, mode); }}>
      <label class="search grow"><${Icon} name="search" />
        <input type="search" aria-label="Search keys" placeholder=${modes.find((m) => m.mode === mode)?.hint} value=${text}
          onInput=${onInput}
          spellcheck=${false} autocapitalize="off" />
      </label>
      <select aria-label="Kind of search" value=${mode} onChange=${onMode}>
        ${modes.map((m) => html`<option value=${m.mode}>${m.label}</option>`)}
      </select>
    </form>`;
}

/**
 * Returns the keys with a permission of their own. The member searches only prefixes.
 * @param {Props['params']} params
 */
const singlesOf = ({ within }) => (within ? [] : readableScopes().filter((scope) => !scope.prefix).map((scope) => scope.name));

/** @param {Props['params']} params */
const isByName = ({ mode = 'name' }) => mode === 'name';

/**
 * Returns one page of the results from all prefixes and single keys.
 * @param {Props['params']} params @param {AbortSignal} signal
 */
async function readResults(params, signal) {
  const { rev, within, after, q = '' } = params;
  const hides = !showsInternal() && !within?.startsWith(reservedPrefix);
  const request = { where: conditionOf(params), 'hide-internal': hides, 'start-after': after, rev };
  const prefixes = prefixesOf(params).filter((prefix) => !after || prefix > after || after.startsWith(prefix));
  const lists = await Promise.all(prefixes.map((prefix) => readPage({ ...request, prefix }, signal)));
  const matches = (/** @type {Bytes} */ name) => name > (after ?? '') && show(name).toLowerCase().includes(show(q).toLowerCase());
  const names = isByName(params) ? singlesOf(params).filter(matches) : [];
  const entries = await Promise.all(names.map((name) => readEntry(name, rev, signal)));
  const singles = entries.flatMap((entry) => (entry ? { ...entry.item, value_bytes: entry.size } : []));
  const all = [...lists.flatMap((list) => list.keys), ...singles].sort((a, b) => (nameOf(a) < nameOf(b) ? -1 : 1));
  const total = (/** @type {'hidden' | 'skipped'} */ name) => lists.reduce((sum, list) => sum + (list[name] ?? 0), 0);
  return {
    items: all.slice(0, pageKeys), more: all.length > pageKeys || lists.some((list) => list.more),
    hidden: total('hidden'), skipped: total('skipped'), hint: lists.find((list) => list.hint)?.hint,
  };
}

/** @param {Props} props */
export function Results({ params }) {
  const { rev, within, after } = params;
  const query = useQuery((signal) => readResults(params, signal), [params, readableScopes()], { costly: true });
  useLive(query, (key) => key.startsWith(within ?? ''));
  const omitted = isByName(params) ? 0 : singlesOf(params).length;
  /** @param {Awaited<ReturnType<typeof readResults>>} page */
  const results = ({ items, more, hidden, skipped, hint }) => html`
    <p class="list-note" role="status">
      <span class="grow">
        ${count(items.length, 'key')}${(more || after) && ' on this page'}${within && html` in <code>${show(within)}</code>`}
      </span>
      ${within && html`<a href=${keysLink({ within: undefined })}>Search all</a>`}
    </p>
    <${InternalKeys} hidden=${hidden} more=${more || Boolean(after)} />
    ${omitted > 0 && html`<p class="list-note">This search omits ${count(omitted, 'key')} outside of your prefixes.</p>`}
    ${skipped > 0 && html`<p class="list-note">The search cannot check the value of ${count(skipped, 'key')}.</p>`}
    ${hint && html`<p class="list-note">${sentence(hint)}</p>`}
    ${items.length > 0 && html`<${KeyTable} items=${items} past=${Boolean(rev)} />`}
    <${Pages} next=${more ? nameOf(items.at(-1) ?? {}) : undefined} />`;
  return html`
    <header class="detail-head"><h2>Search results</h2></header>
    <div class="detail-body" tabindex="0"><${Loaded} query=${query}>${results}<//></div>`;
}
