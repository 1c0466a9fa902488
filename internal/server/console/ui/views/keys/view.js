// The keys: a tree on the left, and a key, a prefix or search results on the right.

import { html, useEffect } from '../../lib/preact.js';
import { get } from '../../core/api.js';
import { show, toBytes } from '../../core/bytes.js';
import { concord, curl } from '../../core/commands.js';
import { zonedTime } from '../../core/format.js';
import { useStream } from '../../core/live.js';
import { useQuery } from '../../core/query.js';
import { contains, keyScope, may, mayChange, mayChangeSomething, prefixScope, readableScopes, readsEverything } from '../../core/rights.js';
import { go, link } from '../../core/route.js';
import { self } from '../../core/session.js';
import { useStore } from '../../core/store.js';
import { useDialog } from '../../parts/dialog.js';
import { Icon } from '../../parts/icon.js';
import { Page } from '../../parts/layout.js';
import { Empty, Loaded, Notice } from '../../parts/notices.js';
import { ChooseTime } from '../history/choosetime.js';
import { historyGap } from './data.js';
import { drafts } from './drafts.js';
import { putCommands } from './editparts.js';
import { Folder } from './folder.js';
import { KeyPane } from './key.js';
import { keysLink, parentOf } from './links.js';
import { NewKey } from './newkey.js';
import { SaveValues } from './savevalues.js';
import { isSearch, Results, searchCommands, SearchForm } from './search.js';
import { Import } from './import.js';
import { Tree } from './tree.js';

/** @typedef {{params: Record<string, Bytes | undefined>}} Props */

/** @param {Props['params']} params @param {Bytes} prefix @returns {Equivalent} */
function commandsOf(params, prefix) {
  const { key, rev, tab, from, to } = params;
  if (params.new !== undefined) {
    const { name, ttl = '', message = '' } = drafts.value.get('') ?? {};
    return putCommands(name ? toBytes(name) : `${params.prefix ?? ''}NAME`, null,
      { ttl: toBytes(ttl.trim()), message: toBytes(message) || undefined });
  }
  if (key && tab === 'history' && from && to) {
    const revisions = { rev: from, 'to-rev': to };
    return { concord: concord('diff', [key], revisions), curl: curl('GET', 'history/diff', { params: { key, ...revisions } }) };
  }
  if (key && tab === 'history') return { concord: concord('history', [key]), curl: curl('GET', 'history', { params: { key } }) };
  if (key && tab === 'access') {
    const caller = toBytes(self.value?.name.replace(/^oidc:.*/, '') || 'USER');
    return { concord: concord('can', [caller, 'read', key]), curl: curl('GET', 'auth/readers', { params: { key } }) };
  }
  if (key) return { concord: concord('get', [key], { rev }), curl: curl('GET', 'keys', { params: { key, rev } }) };
  if (isSearch(params)) return searchCommands(params);
  return {
    concord: concord('ls', prefix ? [prefix] : [], { rev }),
    curl: curl('GET', 'keys', { params: { prefix: prefix || undefined, 'keys-only': true, rev } }),
  };
}

/** @param {Props} props */
function PastNotice({ params: { rev, at, key, prefix } }) {
  const gap = useStore(historyGap);
  const time = new Date(at ?? '');
  return html`
    <${Notice} tone="info" action=${html`<a class="button small" href=${link('keys', { key, prefix })}>Back to now</a>`}>
      You see the keys as they were at ${isNaN(+time) ? '' : `${zonedTime(time)}, `}revision ${rev}. They cannot be changed here.
      ${gap.rev === rev && html`<p>Deleted keys can be missing: ${gap.text}</p>`}
    <//>`;
}

/**
 * Links to unsaved text that the page does not show.
 * @param {{open: Bytes | undefined, inTable: boolean}} props
 */
function Unsaved({ open, inTable }) {
  const isShown = (/** @type {Bytes} */ key, /** @type {Draft} */ draft) => key === open || (inTable && draft.inPlace);
  const keys = [...useStore(drafts)].filter(([key, draft]) => !isShown(key, draft) && (key !== '' || draft.text !== ''))
    .map(([key]) => key);
  return keys.length > 0 && html`
    <${Notice} tone="warn">
      Unsaved:${keys.map((key) => html` <a class="mono" href=${link('keys', key ? { key } : { new: true })}>${show(key) || 'new key'}</a>`)}
    <//>`;
}

/** Adds the revision to an address that has only a time. @param {Props} props */
function FindRevision({ params }) {
  const query = useQuery((signal) => get('revision', { at: params.at }, signal), [params.at]);
  useEffect(() => {
    if (query.data) location.replace(link('keys', { ...params, rev: query.data.revision }));
  }, [query.data]);
  return html`<div class="page-body"><${Loaded} query=${query}>${() => null}<//></div>`;
}

/** @param {Props} props */
export const View = ({ params }) => html`<${params.at && !params.rev ? FindRevision : Keys} params=${params} />`;

/** @param {Props} props */
function Keys({ params }) {
  const { key, rev, after } = params;
  const roots = readableScopes();
  const prefix = params.prefix ?? params.within ?? roots.find((scope) => scope.prefix)?.name;
  const creates = params.new !== undefined;
  const [dialog, open] = useDialog();
  const shown = key ? keyScope(key) : prefixScope(prefix ?? '');
  const unlisted = may('read', shown) && !roots.some((root) => contains(root, shown.name));
  useStream(rev ? [] : unlisted ? [...roots, shown] : roots);
  useStore(drafts); // the commands for a new key contain its name
  /** @param {string} at */
  const showPast = async (at) => go(link('keys', { key, prefix: params.prefix, at, rev: (await get('revision', { at })).revision }));
  const start = [key ? parentOf(key) : prefix ?? '', ...roots.map((scope) => scope.name)].find((name) => mayChange(prefixScope(name)));
  const actions = html`
    <button onClick=${() => open(ChooseTime, { title: 'Show the keys at a past time', verb: 'Show keys', choose: showPast })}>
      <${Icon} name="history" />Past time
    </button>
    ${!rev && mayChangeSomething() && html`
      <button onClick=${() => open(Import)}>Import</button>
      <a class="button primary" href=${keysLink({ new: true, prefix: start || undefined })}><${Icon} name="plus" />New key</a>`}`;
  const selected = key ? `key:${key}` : `folder:${params.prefix}`;
  const searches = isSearch(params);
  const target = key ?? params.prefix ?? (searches ? params.within : params.q) ?? '';
  const inTable = !creates && !key && !rev;
  const detail = () => {
    if (creates) return html`<${NewKey} prefix=${params.prefix ?? ''} />`;
    if (key) return html`<${KeyPane} key=${`${rev}:${key}`} name=${key} params=${params} />`;
    if (searches) return html`<${Results} key=${after} params=${params} />`;
    if (prefix !== undefined) return html`<${Folder} key=${JSON.stringify([prefix, after])} ...${{ prefix, rev, after }} />`;
    return html`
      <${Empty} icon="keys" title=${roots.length > 0 ? 'Choose a key' : 'You may not read any keys'}>
        <p><a href=${link('permissions', { tab: 'self' })}>Show your permissions</a></p>
      <//>`;
  };
  return html`
    <${Page} title="Keys" fill partial=${!readsEverything()} actions=${actions} equivalent=${commandsOf(params, prefix ?? '')}>
      ${rev && html`<${PastNotice} params=${params} />`}
      <${Unsaved} open=${creates ? '' : rev ? undefined : key} inTable=${inTable} />
      <div class="panes ${key || creates ? 'with-detail' : ''} ${searches ? 'with-results' : ''}">
        <section class="list-pane" aria-label="List of keys">
          <${SearchForm} params=${params} />
          <${Tree} ...${{ selected, target, rev }} />
        </section>
        <section class="detail-pane" aria-label="Details">${detail()}${inTable && html`<${SaveValues} />`}</section>
      </div>
      ${dialog}
    <//>`;
}
