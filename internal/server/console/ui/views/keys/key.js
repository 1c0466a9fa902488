// One key, with tabs for its value, its history and the callers that may read it.

import { html, useState } from '../../lib/preact.js';
import { get } from '../../core/api.js';
import { showText } from '../../core/bytes.js';
import { dateTime, size } from '../../core/format.js';
import { useLive } from '../../core/live.js';
import { useAction, useQuery } from '../../core/query.js';
import { keyScope, managesAuth, mayChange, mayChangeSomething } from '../../core/rights.js';
import { go } from '../../core/route.js';
import { self } from '../../core/session.js';
import { useStore } from '../../core/store.js';
import { editable } from '../../editor/values.js';
import { useDialog } from '../../parts/dialog.js';
import { Icon } from '../../parts/icon.js';
import { Table, Tabs } from '../../parts/layout.js';
import { Empty, Loaded, Notice, Problem } from '../../parts/notices.js';
import { Undo } from '../history/undo.js';
import { Versions } from '../history/versions.js';
import { accessWords, Roles } from '../permissions/grants.js';
import { CopyKeys } from './copy.js';
import { historyGap, readEntry } from './data.js';
import { DeleteKey } from './delete.js';
import { drafts } from './drafts.js';
import { Editor } from './edit.js';
import { exportValue } from './export.js';
import { Heading } from './heading.js';
import { keysLink } from './links.js';
import { ownerOf } from './owners.js';
import { ChangeTTL } from './ttl.js';
import { Upload, Value } from './value.js';

/** @param {{name: Bytes}} props */
function Access({ name }) {
  const query = useQuery(async (signal) => (await get('auth/readers', { key: name }, signal)).readers, [name], { every: 5000 });
  /** @type {import('../../parts/layout.js').Column<Reader>[]} */
  const columns = [
    { name: 'Name', kind: 'strong', cell: (reader) => showText(reader.name) },
    { name: 'Kind', cell: (reader) => reader.kind },
    { name: 'Access', cell: (reader) => accessWords[reader.access] },
    { name: 'Through', cell: ({ roles }) => (roles.length > 0 ? html`<${Roles} roles=${roles} />` : 'its own permission') },
  ];
  /** @param {Reader[]} rows */
  const list = (rows) => (rows.length === 0 ? html`<p class="loading">No user or token has a permission for this key.</p>` : html`
    <${Table} columns=${columns} rows=${rows} id=${(/** @type {Reader} */ reader) => `${reader.kind}:${reader.name}`} />`);
  return html`
    <div class="detail-body" tabindex="0">
      ${!self.value?.auth_enabled && html`<${Notice} tone="warn">Authentication is off: every client may read and write this key.<//>`}
      <${Loaded} query=${query}>${list}<//>
    </div>`;
}

/** @param {{entry: Entry}} props */
function Facts({ entry: { item, size: bytes, readAt } }) {
  const facts = [
    ['Size', size(bytes)], ['Revision', item.mod_revision], ['Version', item.version], ['Lease', item.lease],
    ['Expires', item.ttl_ms && dateTime(new Date(readAt + item.ttl_ms))],
  ];
  return html`<dl class="key-facts">${facts.map(([name, value]) => value && html`<div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;
}

/** @param {string} rev @param {{rev: string}} gap */
const pastTitle = (rev, gap) => (gap.rev === rev ? 'The state of this key at that time is unknown' : 'This key did not exist at that time');

/** @param {{name: Bytes, past?: string}} props past is the shown revision. */
const Missing = ({ name, past }) => html`
  <${Empty} icon="file" title=${past ? pastTitle(past, historyGap.value) : 'This key does not exist'}>
    <p>If it was deleted, its <a href=${keysLink({ key: name, tab: 'history' })}>history</a> can restore it.</p>
    ${!past && mayChange(keyScope(name)) && html`<a class="button" href=${keysLink({ new: true, prefix: name })}>Create this key</a>`}
  <//>`;

/**
 * Returns the current entry, also directly after a save.
 * @param {Bytes} name
 * @param {string | undefined} rev
 */
function useEntry(name, rev) {
  const [saved, setSaved] = useState(/** @type {{at: number, entry: Entry} | undefined} */ (undefined));
  const query = useQuery(async (signal) => ({ at: performance.now(), entry: await readEntry(name, rev, signal) }), [name, rev]);
  useLive(query, (key) => key === name);
  /** @param {Entry} entry */
  function onSaved(entry) {
    setSaved({ at: performance.now(), entry });
    query.reload();
  }
  return { query: { ...query, data: (saved && saved.at > (query.data?.at ?? 0) ? saved : query.data)?.entry }, onSaved };
}

/** @param {{name: Bytes, params: Record<string, Bytes | undefined>}} props */
export function KeyPane({ name, params: { rev, tab = 'value', edit, from, to } }) {
  const { query, onSaved } = useEntry(name, rev);
  const entry = query.data;
  const [dialog, open] = useDialog();
  const exporting = useAction('Download');
  const changes = mayChange(keyScope(name));
  const unsaved = useStore(drafts).has(name);
  const isText = Boolean(editable(entry?.value));
  const editing = !rev && (unsaved || (edit !== undefined && changes && isText));
  const tabs = [['value', 'Value'], ['history', 'History'], ...managesAuth() ? [['access', 'Access']] : []]
    .map(([id, label]) => ({ name: label, href: keysLink({ key: name, tab: id !== 'value' && id }), current: id === tab }));
  const isSetting = entry && !rev && !ownerOf(entry.item);
  const copyButton = (/** @type {string} */ mode) =>
    html`<button onClick=${() => open(CopyKeys, { scope: keyScope(name), mode })}>${mode}</button>`;
  const content = () => {
    if (tab === 'history') return html`<${Versions} name=${name} picked=${{ from, to }} />`;
    if (tab === 'access') return html`<${Access} name=${name} />`;
    if (editing) return html`<${Problem} error=${query.error} /><${Editor} ...${{ name, entry, onSaved }} />`;
    return html`<${Loaded} query=${query}>
      ${() => (entry ? html`<${Value} ...${{ name, entry }} />` : html`<${Missing} name=${name} past=${rev} />`)}<//>`;
  };
  return html`
    <${Heading} name=${name}>
      ${entry && !editing && html`
        <button aria-busy=${exporting.busy} onClick=${() => exporting.run(() => exportValue(name, rev))}>Download</button>
        ${changes && rev && html`
          <button onClick=${() => open(Undo, { scope: keyScope(name), rev: Number(rev) })}>Restore this value</button>`}
        ${isSetting && [mayChangeSomething() && copyButton('Copy'), changes && copyButton('Rename')]}
        ${changes && !rev && html`
          ${!entry.item.lease && entry.value !== undefined && html`<button onClick=${() => open(ChangeTTL, { name, entry })}>TTL</button>`}
          <button onClick=${() => open(Upload, { name, entry })}>Upload</button>
          <button class="risky" onClick=${() => open(DeleteKey, { name, entry })}>Delete</button>
          ${isText && html`<button onClick=${() => go(keysLink({ key: name, edit: true }))}><${Icon} name="edit" />Edit</button>`}`}`}
    <//>
    <div class="detail-bar"><${Tabs} label="Key" tabs=${tabs} />${entry && html`<${Facts} entry=${entry} />`}</div>
    <${Problem} error=${exporting.error} />
    ${content()}${dialog}`;
}
