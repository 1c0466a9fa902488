// The recent changes, and the deleted keys among them.

import { html, useState } from '../../lib/preact.js';
import { field, show } from '../../core/bytes.js';
import { count, dateTime } from '../../core/format.js';
import { keyScope, mayChange } from '../../core/rights.js';
import { link } from '../../core/route.js';
import { status } from '../../core/session.js';
import { useStore } from '../../core/store.js';
import { useDialog } from '../../parts/dialog.js';
import { Icon } from '../../parts/icon.js';
import { Table } from '../../parts/layout.js';
import { Empty, Since } from '../../parts/notices.js';
import { AuthorName, Change, Gaps, LoadedHistory, messageOf } from './changes.js';
import { useRecords } from './data.js';
import { Undo } from './undo.js';

/** @typedef {import('./data.js').Records} Records */
/** @typedef {{scope: Scope, filter: Params}} Props */

const firstChanges = 5;

/** @param {{record: HistoryRecord, scope: Scope, open: ReturnType<typeof useDialog>[1]}} props */
function Record({ record: { revision, time, author, changes = [], total }, scope, open }) {
  const [limit, setLimit] = useState(firstChanges);
  const reverts = mayChange(scope) || (changes.length === total && changes.every((change) => mayChange(keyScope(field(change, 'key')))));
  return html`
    <li class="record">
      <div class="record-when"><${Since} time=${time} /><span class="muted small">${dateTime(new Date(time))}</span></div>
      <div class="grow">
        <p class="record-head">
          <${AuthorName} author=${author} /><span>${messageOf(author)}</span>
          <a class="muted" href=${link('keys', { rev: revision, at: time })} title="Show the keys at this revision">revision ${revision}</a>
        </p>
        ${changes.slice(0, limit).map((change) => html`<${Change} key=${field(change, 'key')} change=${change} rev=${revision} links />`)}
        ${changes.length > limit && html`
          <button class="small" onClick=${() => setLimit(limit + 100)}>${count(changes.length - limit, 'more key')}</button>`}
        ${total > changes.length && html`<p class="muted small">This revision has changed ${count(total, 'key')} in total.</p>`}
      </div>
      ${reverts && html`
        <button class="small" aria-label="Undo revision ${revision}" onClick=${() => open(Undo, { scope, revision })}>
          <${Icon} name="undo" />Undo
        </button>`}
    </li>`;
}

/** @param {{all: Records, showOlder: () => void}} props */
const ListEnd = ({ all: { gaps, more }, showOlder }) => html`
  <div class="list-end"><${Gaps} gaps=${gaps} />${more && html`<button onClick=${showOlder}>Show older changes</button>`}</div>`;

/** @param {Props} props */
export function Feed({ scope, filter }) {
  const { query, showOlder } = useRecords(scope, filter);
  const [dialog, open] = useDialog();
  useStore(status); // advances the ages
  /** @param {Records} all */
  const list = (all) => html`
    ${all.records.length === 0 ? html`
      <${Empty} icon="history" title="No recorded changes">
        <p>Change a <a href=${link('keys')}>key</a>. You can then undo the change here.</p>
      <//>` : html`
      <ol class="card">${all.records.map((record) => html`<${Record} key=${record.revision} ...${{ record, scope, open }} />`)}</ol>`}
    <${ListEnd} ...${{ all, showOlder }} />`;
  return html`<${LoadedHistory} query=${query}>${list}<//>${dialog}`;
}

/** Returns the keys whose newest change is a deletion. @param {HistoryRecord[]} records */
function deletedKeys(records) {
  const seen = new Set();
  return records.flatMap((record) => (record.changes ?? []).flatMap((change) => {
    const key = field(change, 'key');
    const newest = !seen.has(key);
    seen.add(key);
    return newest && change.change === 'delete' ? [{ key, record }] : [];
  }));
}

/** @param {Props} props */
export function Deleted({ scope, filter }) {
  const { query, showOlder } = useRecords(scope, filter, 500);
  const [dialog, open] = useDialog();
  /** @type {import('../../parts/layout.js').Column<ReturnType<typeof deletedKeys>[0]>[]} */
  const columns = [
    { name: 'Key', kind: 'mono', cell: ({ key }) => html`<a href=${link('keys', { key, tab: 'history' })}>${show(key)}</a>` },
    { name: 'Deleted', kind: 'tight', cell: ({ record }) => html`<${Since} time=${record.time} />` },
    { name: 'Author', cell: ({ record }) => html`<${AuthorName} author=${record.author} />` },
    { name: 'Revision', kind: 'number', cell: ({ record }) => record.revision },
    {
      name: '',
      cell: ({ key, record: { revision } }) => mayChange(keyScope(key)) && html`
        <button class="small" aria-label="Restore ${show(key)}" onClick=${() => open(Undo, { scope: keyScope(key), revision })}>
          Restore
        </button>`,
    },
  ];
  /** @param {Records} all */
  function list(all) {
    const rows = deletedKeys(all.records);
    const within = all.more ? `in the last ${count(all.records.length, 'change')}` : 'in the history';
    return html`
      ${rows.length === 0 ? html`<${Empty} icon="history" title="No deleted keys"><p>No key was deleted ${within}.</p><//>` : html`
        <div class="card">
          <${Table} columns=${columns} rows=${rows.slice(0, 500)} id=${(/** @type {{key: Bytes}} */ row) => row.key} />
          <p class="card-foot">
            ${count(rows.length, 'deleted key')} ${within}.${rows.length > 500 && ' Enter a prefix to see the others.'}
          </p>
        </div>`}
      <${ListEnd} ...${{ all, showOlder }} />`;
  }
  return html`<${LoadedHistory} query=${query}>${list}<//>${dialog}`;
}
