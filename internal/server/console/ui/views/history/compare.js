// The difference between the keys at a past time and now.

import { html } from '../../lib/preact.js';
import { get } from '../../core/api.js';
import { show } from '../../core/bytes.js';
import { count, zonedTime } from '../../core/format.js';
import { useLive } from '../../core/live.js';
import { useQuery } from '../../core/query.js';
import { contains, mayChange } from '../../core/rights.js';
import { link } from '../../core/route.js';
import { useDialog } from '../../parts/dialog.js';
import { showsInternal } from '../../parts/filter.js';
import { Card } from '../../parts/layout.js';
import { reservedPrefix } from '../keys/data.js';
import { ChangeList, Gaps, LoadedHistory, Omitted } from './changes.js';
import { selectionOf } from './data.js';
import { Undo } from './undo.js';

/** @param {Scope} scope @param {string} [at] @returns {Params} */
export const diffParams = (scope, at) => ({ [scope.prefix ? 'prefix' : 'key']: scope.name, at });

const wantedChanges = 100;
const maxPages = 50;

/** @param {Scope} scope @param {KeyChange[]} changes */
const shownOf = (scope, changes) => changes.filter((change) => !change.class || showsInternal() || scope.name.startsWith(reservedPrefix));

/**
 * Reads further pages while most changes are hidden.
 * @param {Scope} scope
 * @param {string} at
 * @param {AbortSignal} signal
 */
async function readDifference(scope, at, signal) {
  /** @type {Difference} */
  const all = await get('history/diff', diffParams(scope, at), signal);
  for (let pages = 1; all.next && pages < maxPages && shownOf(scope, all.changes).length + all.unknown.length < wantedChanges; pages++) {
    /** @type {Difference} */
    const page = await get('history/diff', { ...diffParams(scope), rev: all.from, 'to-rev': all.to, start: all.next }, signal);
    all.changes.push(...page.changes);
    all.unknown.push(...page.unknown);
    all.gaps.push(...page.gaps.filter((gap) => !all.gaps.some(({ text }) => text === gap.text)));
    Object.assign(all, { next: page.next, hidden: (all.hidden ?? 0) + (page.hidden ?? 0) });
  }
  return all;
}

/** @param {{scope: Scope, at: string}} props */
export function Comparison({ scope, at }) {
  const query = useQuery((signal) => readDifference(scope, at, signal), [scope, at, showsInternal()], { costly: true });
  const [dialog, open] = useDialog();
  useLive(query, (key) => contains(scope, key));
  /** @param {Difference} difference */
  function content({ from, changes: all, unknown, gaps, next, hidden: reserved = 0 }) {
    const changes = shownOf(scope, all);
    const hidden = all.length - changes.length;
    const complete = !next && hidden + reserved + unknown.length + gaps.length === 0;
    const actions = html`
      <a class="button" href=${link('keys', { ...selectionOf(scope), rev: from, at })}>Show these keys</a>
      ${scope.name && mayChange(scope) && changes.length > 0 && html`
        <button onClick=${() => open(Undo, { scope, rev: from })}>Restore this state</button>`}`;
    const title = `${scope.name ? `${show(scope.name)} since` : 'Since'} ${zonedTime(new Date(at))}`;
    return html`
      <${Card} title=${title} note="${next ? 'first ' : ''}${count(changes.length, 'changed key')}" actions=${actions}>
        <div class="card-body stack">
          ${changes.length === 0 && html`<p class="muted">${complete ? 'No key has changed.' : 'The compared keys are unchanged.'}</p>`}
          <${ChangeList} changes=${changes} links />
          ${hidden > 0 && html`<p class="muted">Hidden: ${count(hidden, 'changed key')} of locks and queues.</p>`}
          ${reserved > 0 && html`
            <p class="muted">
              Hidden: ${count(reserved, 'key')} below <a href=${link('history', { tab: 'compare', prefix: reservedPrefix, at })}>
              ${reservedPrefix}</a>.
            </p>`}
          ${next && html`<p class="muted">Enter a longer prefix to see the other keys.</p>`}
          ${unknown.length > 0 && html`<div><p>The old state of these keys is unknown:</p><${Omitted} keys=${unknown} /></div>`}
          <${Gaps} gaps=${gaps} />
        </div>
      <//>`;
  }
  return html`<${LoadedHistory} query=${query}>${content}<//>${dialog}`;
}
