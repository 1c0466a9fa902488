// The jobs and the dead letters of one queue.

import { html, useState } from '../../lib/preact.js';
import { call, get } from '../../core/api.js';
import { percentEncode, show, showText, toBytes } from '../../core/bytes.js';
import { concord, curl } from '../../core/commands.js';
import { duration, size } from '../../core/format.js';
import { useQuery } from '../../core/query.js';
import { mayChange, prefixScope } from '../../core/rights.js';
import { link } from '../../core/route.js';
import { looksSecret } from '../../core/secrets.js';
import { Confirm, useDialog } from '../../parts/dialog.js';
import { Icon } from '../../parts/icon.js';
import { Page, Table, Tabs } from '../../parts/layout.js';
import { Empty, Loaded, State, toast } from '../../parts/notices.js';

const maxDataBytes = 4096;

/** @type {{state: JobState, name: string, tone: Tone}[]} */
export const jobStates = [
  { state: 'waiting', name: 'Waiting', tone: 'info' }, { state: 'running', name: 'Running', tone: 'good' },
  { state: 'delayed', name: 'Delayed', tone: 'warn' }, { state: 'dead', name: 'Dead letters', tone: 'bad' },
];

const changes = {
  Retry: { method: 'POST', done: 'Retried', text: 'The job returns to the queue at once, and a worker runs it again.' },
  Delete: { method: 'DELETE', done: 'Deleted', text: 'The job never runs again. This cannot be undone.' },
};

/** @param {string} route @param {Bytes} queue */
const pathOf = (route, queue) => `${route}/${percentEncode(queue).replaceAll('/', '%2F')}`;

/** Shows one line, and more after a click. @param {{job: Job}} props */
function Data({ job: { data, size: bytes } }) {
  const [open, setOpen] = useState(false);
  if (!data) return html`<span class="muted">${bytes === 0 ? 'empty' : `binary, ${size(bytes)}`}</span>`;
  const secret = looksSecret('', data);
  return html`
    <div class="job-data">
      <button type="button" class="disclosure" aria-expanded=${open} onClick=${() => setOpen(!open)}>
        <${Icon} name="chevron" />
        <span class="cut ${open || secret ? 'muted' : 'mono'}">
          ${open ? `${bytes > maxDataBytes ? `First ${size(maxDataBytes)} of ` : ''}${size(bytes)}`
            : secret ? 'hidden' : data.replace(/\s+/g, ' ')}
        </span>
      </button>
      ${open && html`<p class="diff-note"><code>${data}</code></p>`}
    </div>`;
}

/** @param {{queue: Bytes, job: Job, verb: keyof changes, reload: () => void, onClose: () => void}} props */
function ChangeJob({ queue, job, verb, reload, onClose }) {
  const { method, done, text } = changes[verb];
  const [path, params] = [pathOf('failed-jobs', queue), { entry: toBytes(job.entry) }];
  async function run() {
    await call(method, path, { params }).finally(reload);
    toast(`${done} the job ${showText(job.id)}`);
  }
  const line = verb === 'Retry' && job.state === 'dead' ? concord('queue retry', [queue, toBytes(job.id)]) : undefined;
  return html`
    <${Confirm} title="${verb} the job ${showText(job.id)}" verb="${verb} job" danger=${verb === 'Delete'} ...${{ run, onClose }}
      equivalent=${{ concord: line, curl: curl(method, path, { params }) }}>
      <p>${text}</p><${Data} job=${job} />
    <//>`;
}

/** @param {Job} job */
function stateOf({ state, delay_ms: delay }) {
  const { name, tone } = jobStates.find((known) => known.state === state) ?? { name: state, tone: 'plain' };
  return html`<${State} tone=${tone}>${state === 'dead' ? 'Dead' : name}${delay ? ` for ${duration(delay)}` : ''}<//>`;
}

/**
 * @param {Bytes} name @param {Params} params @param {AbortSignal} signal
 * @returns {Promise<{jobs: Job[], next?: string, counts?: Queue}>}
 */
async function readQueue(name, params, signal) {
  const [page, { queues }] = await Promise.all([
    get(pathOf('queues', name), { ...params, 'data-bytes': maxDataBytes }, signal), get('queues', { prefix: `${name}/` }, signal),
  ]);
  return { ...page, counts: queues.find((/** @type {Queue} */ queue) => toBytes(queue.name) === name) };
}

/** @param {{name: Bytes, state?: string, after?: Bytes}} props */
export function Jobs({ name, state, after }) {
  const params = { state, 'start-after': after };
  const query = useQuery((signal) => readQueue(name, params, signal), [params], { every: 2000, costly: true });
  const [dialog, open] = useDialog();
  /** @param {Job} job @param {keyof changes} verb */
  const button = (job, verb) => mayChange(prefixScope(`${name}/`)) && html`
    <button class="small" aria-label="${verb} ${job.id}" onClick=${() => open(ChangeJob, { queue: name, job, verb, reload: query.reload })}>
      ${verb}
    </button>`;
  /** @type {import('../../parts/layout.js').Column<Job>[]} */
  const columns = [
    { name: 'State', cell: stateOf },
    { name: 'Job', kind: 'mono', cell: (job) => showText(job.id) },
    { name: 'Data', cell: (job) => html`<${Data} job=${job} />` },
    { name: 'Reason', cell: (job) => job.reason || html`<span class="muted">–</span>` },
    { name: 'Attempts', kind: 'number', cell: (job) => job.attempts },
    {
      name: '',
      cell: (job) => [['dead', 'delayed'].includes(job.state) && button(job, 'Retry'), job.state === 'dead' && button(job, 'Delete')],
    },
  ];
  const tabs = [{ name: 'All jobs', state: undefined }, ...jobStates].map((tab) => ({
    ...tab, href: link('queues', { name, state: tab.state }), current: tab.state === state,
    count: tab.state && query.data && (query.data.counts?.[tab.state] ?? 0),
  }));
  /** @param {{jobs: Job[], next?: string}} page */
  const list = ({ jobs, next }) => (jobs.length === 0 && !after && !next ? html`
    <${Empty} icon="queues" title=${state === 'dead' ? 'No dead letters' : `No ${state ?? ''} jobs`} />` : html`
    <div class="card">
      <${Table} kind="jobs" columns=${columns} rows=${jobs} id=${(/** @type {Job} */ job) => job.entry} />
      ${(after || next) && html`
        <p class="card-foot">
          <span class="grow">This page has only a part of the jobs.</span>
          ${after && html`<a href=${link('queues', { name, state })}>First page</a>`}
          ${next && html`<a href=${link('queues', { name, state, after: toBytes(next) })}>Next page</a>`}
        </p>`}
    </div>`);
  return html`
    <${Page} title="Queue ${show(name)}" actions=${html`<a class="button" href=${link('queues')}><${Icon} name="back" />All queues</a>`}
      equivalent=${{ concord: concord('queue ls', [name]), curl: curl('GET', pathOf('queues', name), { params }) }}>
      <${Tabs} label="State" tabs=${tabs} /><${Loaded} query=${query}>${list}<//>${dialog}
    <//>`;
}
