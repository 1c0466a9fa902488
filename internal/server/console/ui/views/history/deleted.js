// The keys that were deleted, and that do not exist again.

import { html, useLayoutEffect } from '../../lib/preact.js';
import { call, get } from '../../core/api.js';
import { field, show, toField } from '../../core/bytes.js';
import { count } from '../../core/format.js';
import { useQuery } from '../../core/query.js';
import { keyScope, mayChange } from '../../core/rights.js';
import { link } from '../../core/route.js';
import { useDialog } from '../../parts/dialog.js';
import { Table } from '../../parts/layout.js';
import { Since } from '../../parts/notices.js';
import { AuthorName, isRevertible, Kind, LoadedHistory, Traits } from './changes.js';
import { useRecords } from './data.js';
import { HiddenChanges, ListEnd, NoRecords } from './feed.js';
import { Undo } from './undo.js';

const maxRows = 500;

/**
 * Returns the newest deletion of each key, with the keys of users first.
 * @param {HistoryRecord[]} records
 */
function deletedKeys(records) {
  const seen = new Set();
  return records.flatMap((record) => (record.changes ?? []).map((change) => ({ key: field(change, 'key'), change, record })))
    .filter(({ key }) => !seen.has(key) && seen.add(key))
    .sort((a, b) => Number(Boolean(a.change.class)) - Number(Boolean(b.change.class)));
}

/**
 * Finds the keys that exist again, until the others fill the table.
 * @param {Bytes[]} keys
 * @param {AbortSignal} signal
 */
async function findExisting(keys, signal) {
  const found = new Set();
  const step = keys.length > 0 ? Math.min((await get('limits', {}, signal)).ops, maxRows) : 0;
  for (let at = 0; at < keys.length && at - found.size < maxRows; at += step) {
    const then = keys.slice(at, at + step).map((key) => toField('get', key));
    for (const result of (await call('POST', 'txn', { json: { then }, signal })).results) {
      if (result.keys.length > 0) found.add(field(result.keys[0], 'key'));
    }
  }
  return found;
}

/** @param {import('./feed.js').Props} props */
export function Deleted({ scope, filter }) {
  const { query, showOlder } = useRecords(scope, filter, 100);
  const deletions = deletedKeys(query.data?.records ?? []);
  const existing = useQuery((signal) => findExisting(deletions.map(({ key }) => key), signal), []);
  useLayoutEffect(existing.reload, [query.data]);
  const [dialog, open] = useDialog();
  /** @type {import('../../parts/layout.js').Column<ReturnType<typeof deletedKeys>[0]>[]} */
  const columns = [
    { name: 'Key', kind: 'mono', cell: ({ key }) => html`<a href=${link('keys', { key, tab: 'history' })}>${show(key)}</a>` },
    { name: 'Cause', kind: 'tight', cell: ({ change }) => html`<span><${Kind} change=${change} /><${Traits} change=${change} /></span>` },
    { name: 'Time', kind: 'tight', cell: ({ record }) => html`<${Since} time=${record.time} />` },
    { name: 'Author', cell: ({ record }) => html`<${AuthorName} author=${record.author} />` },
    { name: 'Revision', kind: 'number', cell: ({ record }) => record.revision },
    {
      name: '',
      cell: ({ key, change, record: { revision } }) => isRevertible(change) && mayChange(keyScope(key)) && html`
        <button class="small" aria-label="Restore ${show(key)}" onClick=${() => open(Undo, { scope: keyScope(key), revision })}>
          Restore
        </button>`,
    },
  ];
  const rows = deletions.filter(({ key }) => !existing.data?.has(key));
  /** @param {import('./data.js').Records} all */
  const list = (all) => html`
    <${HiddenChanges} all=${all} />
    ${deletions.length === 0 ? html`<${NoRecords} noun="deletions" ...${{ all, scope, filter }} />` : html`
      <div class="card">
        <${Table} columns=${columns} rows=${rows.slice(0, maxRows)} id=${(/** @type {{key: Bytes}} */ row) => row.key} />
        <p class="card-foot">
          ${count(rows.length, 'deleted key')}${all.more && ' so far'}.
          ${rows.length > maxRows && ` The table shows the first ${maxRows}; use the filters.`}
          ${rows.length < deletions.length && ` Hidden: ${count(deletions.length - rows.length, 'key')} that a client has created again.`}
          ${Boolean(existing.error) && ' The member cannot check which keys exist again.'}
        </p>
      </div>`}
    <${ListEnd} ...${{ all, showOlder }} />`;
  return html`<${LoadedHistory} query=${query}>${list}<//>${dialog}`;
}
