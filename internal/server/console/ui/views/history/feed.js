// The recent changes.

import { html, useState } from '../../lib/preact.js';
import { field } from '../../core/bytes.js';
import { count, dateTime } from '../../core/format.js';
import { keyScope, mayChange } from '../../core/rights.js';
import { link } from '../../core/route.js';
import { status } from '../../core/session.js';
import { useStore } from '../../core/store.js';
import { useDialog } from '../../parts/dialog.js';
import { Icon } from '../../parts/icon.js';
import { Empty, Since } from '../../parts/notices.js';
import { AuthorName, Change, Gaps, isRevertible, LoadedHistory, messageOf } from './changes.js';
import { foldsInternal, isInternal, useRecords } from './data.js';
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
      ${reverts && changes.some(isRevertible) && html`
        <button class="small" aria-label="Undo revision ${revision}" onClick=${() => open(Undo, { scope, revision })}>
          <${Icon} name="undo" />Undo
        </button>`}
    </li>`;
}

/** Joins consecutive internal records. @param {HistoryRecord[]} records @param {boolean} fold */
function runsOf(records, fold) {
  /** @type {HistoryRecord[][]} */
  const runs = [];
  records.forEach((record, i) => {
    if (fold && i > 0 && isInternal(record) && isInternal(records[i - 1])) runs.at(-1)?.push(record);
    else runs.push([record]);
  });
  return runs;
}

/**
 * Shows several records as one line until a click.
 * @param {{run: HistoryRecord[]}} props The others are those of Record.
 */
function Run({ run, ...props }) {
  const [expanded, setExpanded] = useState(false);
  if (run.length === 1 || expanded) return run.map((record) => html`<${Record} key=${record.revision} record=${record} ...${props} />`);
  const classes = new Set(run.flatMap(({ changes = [] }) => changes.map((change) => change.class)));
  return html`
    <li class="record">
      <div class="record-when"><${Since} time=${run[0].time} /></div>
      <button class="small" onClick=${() => setExpanded(true)}>
        Show ${count(run.length, 'change')} of ${[...classes].join(' and ')} keys
      </button>
    </li>`;
}

/** @param {{all: Records, showOlder: () => void}} props */
export const ListEnd = ({ all: { gaps, more }, showOlder }) => html`
  <div class="list-end"><${Gaps} gaps=${gaps} />${more && html`<button onClick=${showOlder}>Show older changes</button>`}</div>`;

/** @param {{all: Records}} props */
export const HiddenChanges = ({ all: { hidden, more } }) => hidden > 0 && html`
  <p class="gap">
    <${Icon} name="info" />Hidden: ${more && 'at least '}${count(hidden, 'routine change')} of locks, queues, services and heartbeats.
  </p>`;

/** Explains why a list is empty. @param {Props & {all: Records, noun: string}} props */
export function NoRecords({ all: { hidden, gaps, more }, scope, filter, noun }) {
  const empty = (/** @type {string} */ title, /** @type {Children} */ text) =>
    html`<${Empty} icon="history" title=${title}><p>${text}</p><//>`;
  if (more) return empty(`No ${noun} found so far`, 'The search has not reached the start of the history.');
  if (hidden > 0) return empty('Only routine changes', html`Select <strong>Routine changes</strong> to show them.`);
  if (filter.author) return empty(`No ${noun} match the filters`, 'The author must be the whole name of a user or token.');
  if (filter.since || filter.until || scope.name) return empty(`No ${noun} match the filters`, 'Clear a filter to see more.');
  return empty(`No recorded ${noun}`, gaps.length > 0 ? 'The history does not cover all revisions.' : 'New ones appear here at once.');
}

/** @param {Props} props */
export function Feed({ scope, filter }) {
  const { query, showOlder } = useRecords(scope, filter);
  const [dialog, open] = useDialog();
  useStore(status); // advances the ages
  /** @param {Records} all */
  const list = (all) => html`
    <${HiddenChanges} all=${all} />
    ${all.records.length === 0 ? html`<${NoRecords} noun="changes" ...${{ all, scope, filter }} />` : html`
      <ol class="card">
        ${runsOf(all.records, foldsInternal({ ...filter, prefix: scope.name })).map((run) => html`
          <${Run} key=${run.at(-1)?.revision} ...${{ run, scope, open }} />`)}
      </ol>`}
    <${ListEnd} ...${{ all, showOlder }} />`;
  return html`<${LoadedHistory} query=${query}>${list}<//>${dialog}`;
}
