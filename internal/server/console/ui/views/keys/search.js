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
import { nameOf, read, reservedPrefix } from './data.js';
import { InternalKeys } from './internal.js';
import { keysLink } from './links.js';
import { RowList } from './rowlist.js';

/** @typedef {{params: Record<string, Bytes | undefined>}} Props */

const pageKeys = 200;
const modes = [
  { mode: 'name', label: 'Name', hint: 'Search names' },
  { mode: 'value', label: 'Value', hint: 'Search values' },
  { mode: 'where', label: 'Condition', hint: 'port > 1024 && env == "prod"' },
  { mode: 'jump', label: 'Go to', hint: 'app/config' },
];

/**
 * Reports whether the list shows the results of a search instead of the tree.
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
    concord: concord('find', prefix ? [prefix, where] : [where], { prefix: Boolean(prefix), 'keys-only': true, rev }),
    curl: curl('GET', 'keys', { params: { prefix, where, 'keys-only': true, rev } }),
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

/** @param {Props & {selected: string}} props */
export function Results({ params, selected }) {
  const [where, prefixes, { rev, within }] = [conditionOf(params), prefixesOf(params), params];
  const [limit, setLimit] = useState(pageKeys);
  const request = { where, 'keys-only': true, 'hide-internal': !showsInternal() && !within?.startsWith(reservedPrefix), rev };
  const query = useQuery(
    (signal) => Promise.all(prefixes.map((prefix) => read({ ...request, prefix, limit }, signal))), [request, prefixes], { costly: true });
  useLayoutEffect(() => void (limit > pageKeys && query.reload()), [limit]);
  useLive(query, (key) => key.startsWith(within ?? ''));
  // The member searches only prefixes, and a permission for a single key covers none.
  const singles = within ? [] : readableScopes().filter((scope) => !scope.prefix).map((scope) => scope.name);
  const byName = (params.mode ?? 'name') === 'name';
  const matchesName = (/** @type {Bytes} */ name) => byName && show(name).toLowerCase().includes(show(params.q ?? '').toLowerCase());
  /** @param {KeyList[]} lists */
  function results(lists) {
    const names = [...lists.flatMap((list) => list.keys).map(nameOf), ...singles.filter(matchesName)].sort();
    const rows = names.map((name) => ({ kind: 'key', name, label: show(name), depth: 0 }));
    const more = lists.some((list) => list.more);
    const skipped = lists.reduce((sum, list) => sum + (list.skipped ?? 0), 0);
    const hint = lists.find((list) => list.hint)?.hint;
    return html`
      <p class="list-note" role="status">
        <span class="grow">${more && 'First '}${count(rows.length, 'key')}${within && html` in <code>${show(within)}</code>`}</span>
        ${within && html`<a href=${keysLink({ within: undefined })}>Search all</a>`}
        ${more && html`<button class="small" onClick=${() => setLimit(limit * 4)}>Show more</button>`}
      </p>
      <${InternalKeys} hidden=${lists.reduce((sum, list) => sum + (list.hidden ?? 0), 0)} more=${more} />
      ${!byName && singles.length > 0 && html`
        <p class="list-note">This search omits ${count(singles.length, 'key')} outside of your prefixes.</p>`}
      ${skipped > 0 && html`<p class="list-note">The search cannot check the value of ${count(skipped, 'key')}.</p>`}
      ${hint && html`<p class="list-note">${sentence(hint)}</p>`}
      ${rows.length > 0 && html`
        <${RowList} label="Results" rows=${rows} selected=${selected}
          onChoose=${(/** @type {{name: Bytes}} */ row) => go(keysLink({ key: row.name }))} />`}`;
  }
  return html`<${Loaded} query=${query}>${results}<//>`;
}
