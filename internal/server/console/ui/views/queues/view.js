// The list of the queues.

import { html } from '../../lib/preact.js';
import { showText } from '../../core/bytes.js';
import { concord, curl, sequence } from '../../core/commands.js';
import { number } from '../../core/format.js';
import { readablePrefixes, readsEverything } from '../../core/rights.js';
import { Commands } from '../../parts/copy.js';
import { Filter, FilteredTable, passesFilter } from '../../parts/filter.js';
import { Page } from '../../parts/layout.js';
import { Badge, Empty, Loaded, None, Since, State } from '../../parts/notices.js';
import { queueLink, useQueues, workersOf } from './data.js';
import { Jobs, jobStates } from './jobs.js';

/** @typedef {import('./data.js').JudgedQueue} JudgedQueue */

/** @type {import('../../parts/layout.js').Column<JudgedQueue>[]} */
const columns = [
  { name: 'Queue', kind: 'mono', cell: ({ name, shown }) => html`<a href=${queueLink(name, shown)}>${showText(name)}</a>` },
  { name: 'State', cell: ({ tone, problem }) => html`<${State} tone=${tone}>${problem ?? 'No failures'}<//>` },
  { name: 'Oldest waiting job', cell: ({ waiting_since: time }) => (time ? html`<${Since} time=${time} />` : html`<${None} />`) },
  { name: 'Workers', kind: 'number', cell: (queue) => number(workersOf(queue)) },
  ...jobStates.map(({ state, name, tone }) => ({
    name, kind: 'number',
    cell: (/** @type {Queue} */ queue) => (queue[state] === 0 ? html`<span class="badge muted">0</span>` : html`
      <a href=${queueLink(queue.name, state)}><${Badge} tone=${tone}>${number(queue[state])}<//></a>`),
  })),
];

/** @param {JudgedQueue[]} all */
const list = (all) => (all.length === 0 ? html`
  <${Empty} icon="queues" title="No queue has jobs">
    <p>A queue appears here while it has jobs or dead letters.</p>
    <${Commands} concord=${concord('queue add', [`${readablePrefixes()[0]?.name ?? ''}mail`, 'hello'])} />
  <//>` : html`
  <div class="card">
    <${FilteredTable} kind="queues" noun="queue" total=${all.length} columns=${columns} id=${(/** @type {Queue} */ queue) => queue.name}
      rows=${all.filter(({ name, dead, problem }) => passesFilter(name, problem, dead > 0 ? 'dead' : ''))} />
  </div>`);

function Queues() {
  const query = useQueues(2000);
  const equivalent = sequence(readablePrefixes().map(({ name }) =>
    ({ concord: name ? undefined : concord('queue ls'), curl: curl('GET', 'queues', { params: { prefix: name || undefined } }) })));
  return html`
    <${Page} title="Queues" partial=${!readsEverything()} actions=${html`<${Filter} label="Filter queues" />`} equivalent=${equivalent}>
      <${Loaded} query=${query}>${list}<//>
    <//>`;
}

/** @param {{params: Record<string, Bytes | undefined>}} props */
export const View = ({ params: { name, state, after } }) =>
  (name ? html`<${Jobs} key=${name} ...${{ name, state, after }} />` : html`<${Queues} />`);
