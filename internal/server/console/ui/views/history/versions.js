// The versions of one key, and the difference between any two of them.

import { html } from '../../lib/preact.js';
import { toField } from '../../core/bytes.js';
import { useQuery } from '../../core/query.js';
import { keyScope, mayChange } from '../../core/rights.js';
import { amend } from '../../core/route.js';
import { status } from '../../core/session.js';
import { useStore } from '../../core/store.js';
import { useDialog } from '../../parts/dialog.js';
import { Table } from '../../parts/layout.js';
import { Empty, Loaded, Since } from '../../parts/notices.js';
import { AuthorName, Gaps, isRevertible, isTooLarge, Kind, LoadedHistory, messageOf, Traits, ValueDiff } from './changes.js';
import { readChange, useRecords } from './data.js';
import { Undo } from './undo.js';

/** @param {HistoryRecord} record */
const changeOf = (record) => /** @type {KeyChange} */ (record.changes?.[0]);

/**
 * Without from, it compares with the state before to.
 * @param {{name: Bytes, from: HistoryRecord | undefined, to: HistoryRecord}} props
 */
function Comparison({ name, from, to }) {
  const query = useQuery(async (signal) => {
    const load = (/** @type {HistoryRecord} */ r) =>
      (r.changes && isTooLarge(changeOf(r)) ? changeOf(r) : readChange(name, r.revision, signal));
    const [first, second] = await Promise.all([from && load(from), load(to)]);
    return first ? { ...toField('key', name), change: 'update', old: first.new, new: second.new,
      omitted: first.omitted ?? second.omitted } : second;
  }, [name, from?.revision, to.revision]);
  return html`
    <div class="comparison">
      <h3>${from ? `From revision ${from.revision} to revision ${to.revision}` : `The change of revision ${to.revision}`}</h3>
      <${Loaded} query=${query}>${(/** @type {KeyChange} */ change) => html`<${ValueDiff} change=${change} />`}<//>
    </div>`;
}

/**
 * The address can name a revision that is older than the loaded records.
 * @param {HistoryRecord[]} records
 * @param {string} [text]
 */
function recordAt(records, text = '') {
  if (!/^\d+$/.test(text)) return undefined;
  const revision = Number(text);
  return records.find((record) => record.revision === revision) ?? { revision, time: '', author: {}, total: 1 };
}

/**
 * @param {{name: Bytes, picked: {from?: string, to?: string}}} props picked contains the revisions
 *   in the address.
 */
export function Versions({ name, picked }) {
  const scope = keyScope(name);
  const { query, showOlder } = useRecords(scope);
  const [dialog, open] = useDialog();
  useStore(status); // advances the ages
  /** @param {import('./data.js').Records} all */
  function list({ records, gaps, more }) {
    if (records.length === 0 && !more) return html`<${Empty} icon="history" title="No recorded changes"><${Gaps} gaps=${gaps} /><//>`;
    const to = recordAt(records, picked.to) ?? records[0];
    const from = recordAt(records, picked.from) ?? records.find((record) => record.revision < to.revision);
    /** @param {'from' | 'to'} side @param {HistoryRecord} record */
    const radio = (side, record) => html`
      <input type="radio" name=${side} aria-label="Compare ${side} revision ${record.revision}"
        checked=${{ from, to }[side]?.revision === record.revision}
        onChange=${() => amend({ to: String(to.revision), [side]: String(record.revision) })} />`;
    /** @param {HistoryRecord} record */
    function button(record) {
      const { revision } = record;
      const newest = record === records[0];
      if (!mayChange(scope) || !isRevertible(changeOf(record)) || (!newest && changeOf(record).change === 'delete')) return null;
      return html`
        <button class="small" aria-label="${newest ? 'Undo' : 'Restore'} revision ${revision}"
          onClick=${() => open(Undo, newest ? { scope, revision } : { scope, rev: revision })}>${newest ? 'Undo' : 'Restore'}</button>`;
    }
    /** @type {import('../../parts/layout.js').Column<HistoryRecord>[]} */
    const columns = [
      { name: 'From', kind: 'tight', cell: (record) => radio('from', record) },
      { name: 'To', kind: 'tight', cell: (record) => radio('to', record) },
      {
        name: 'Revision', kind: 'tight',
        cell: (record) => html`
          <span>${record.revision} <${Kind} change=${changeOf(record)} /><${Traits} change=${changeOf(record)} /></span>`,
      },
      { name: 'Time', kind: 'tight', cell: (record) => html`<${Since} time=${record.time} />` },
      {
        name: 'Author',
        cell: ({ author }) => html`<div><${AuthorName} author=${author} /><p class="muted">${messageOf(author)}</p></div>`,
      },
      { name: '', cell: button },
    ];
    return html`
      ${to && html`<${Comparison} ...${{ name, from, to }} />`}
      <${Table} kind="versions" columns=${columns} rows=${records} id=${(/** @type {HistoryRecord} */ record) => String(record.revision)} />
      <div class="list-end"><${Gaps} gaps=${gaps} />${more && html`<button onClick=${showOlder}>Show older versions</button>`}</div>`;
  }
  return html`<div class="detail-body" tabindex="0"><${LoadedHistory} query=${query}>${list}<//></div>${dialog}`;
}
