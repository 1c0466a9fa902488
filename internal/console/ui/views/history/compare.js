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
import { Card } from '../../parts/layout.js';
import { ChangeList, Gaps, LoadedHistory, Omitted } from './changes.js';
import { selectionOf } from './data.js';
import { Undo } from './undo.js';

/** @param {Scope} scope @param {string} at @returns {Params} */
export const diffParams = (scope, at) => ({ [scope.prefix ? 'prefix' : 'key']: scope.name, at });

/** @param {{scope: Scope, at: string}} props */
export function Comparison({ scope, at }) {
  /** @type {import('../../core/query.js').Query<Difference>} */
  const query = useQuery((signal) => get('history/diff', diffParams(scope, at), signal), [scope, at], { costly: true });
  const [dialog, open] = useDialog();
  useLive(query, (key) => contains(scope, key));
  /** @param {Difference} difference */
  function content({ from, changes, unknown, gaps, next }) {
    const actions = html`
      <a class="button" href=${link('keys', { ...selectionOf(scope), rev: from, at })}>Show these keys</a>
      ${scope.name && mayChange(scope) && changes.length > 0 && html`
        <button onClick=${() => open(Undo, { scope, rev: from })}>Restore this state</button>`}`;
    const title = `${scope.name ? `${show(scope.name)} since` : 'Since'} ${zonedTime(new Date(at))}`;
    return html`
      <${Card} title=${title} note="${next ? 'first ' : ''}${count(changes.length, 'changed key')}" actions=${actions}>
        <div class="card-body stack">
          ${changes.length === 0 && html`<p class="muted">${next ? 'The first keys are unchanged.' : 'No key has changed.'}</p>`}
          <${ChangeList} changes=${changes} links />
          ${next && html`<p class="muted">Enter a longer prefix to see the other keys.</p>`}
          ${unknown.length > 0 && html`<div><p>The old state of these keys is unknown:</p><${Omitted} keys=${unknown} /></div>`}
          <${Gaps} gaps=${gaps} />
        </div>
      <//>`;
  }
  return html`<${LoadedHistory} query=${query}>${content}<//>${dialog}`;
}
