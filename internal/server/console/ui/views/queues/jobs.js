// The jobs and the dead letters of one queue.

import { html, useState } from '../../lib/preact.js';
import { call, get } from '../../core/api.js';
import { percentEncode, show, showText, toBytes } from '../../core/bytes.js';
import { concord, curl } from '../../core/commands.js';
import { count, duration, size } from '../../core/format.js';
import { useQuery } from '../../core/query.js';
import { mayChange, prefixScope } from '../../core/rights.js';
import { link } from '../../core/route.js';
import { looksSecret } from '../../core/secrets.js';
import { Confirm, useDialog } from '../../parts/dialog.js';
import { Icon } from '../../parts/icon.js';
import { Page, Table, Tabs } from '../../parts/layout.js';
import { Empty, Loaded, None, Notice, Since, State, toast } from '../../parts/notices.js';
import { useMessage } from '../history/message.js';
import { useQueues, workersOf } from './data.js';

const maxDataBytes = 4096;

/** @type {{state: JobState, name: string, tone: Tone}[]} */
export const jobStates = [
  { state: 'waiting', name: 'Waiting', tone: 'info' }, { state: 'running', name: 'Running', tone: 'good' },
  { state: 'delayed', name: 'Delayed', tone: 'plain' }, { state: 'dead', name: 'Dead letters', tone: 'bad' },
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

/**
 * @param {{queue: Bytes, job: Job, verb: keyof typeof changes, reload: () => void,
 *   onClose: () => void}} props
 */
function ChangeJob({ queue, job, verb, reload, onClose }) {
  const { method, done, text } = changes[verb];
  const [path, params] = [pathOf('failed-jobs', queue), { entry: toBytes(job.entry) }];
  const { message, messageField } = useMessage();
  async function run() {
    await call(method, path, { params, message }).finally(reload);
    toast(`${done} the job ${showText(job.id)}`);
  }
  const line = verb === 'Retry' && job.state === 'dead' ? concord('queue retry', [queue, toBytes(job.id)], { message }) : undefined;
  return html`
    <${Confirm} title="${verb} the job ${showText(job.id)}" verb="${verb} job" danger=${verb === 'Delete'} ...${{ run, onClose }}
      equivalent=${{ concord: line, curl: curl(method, path, { params, message }) }}>
      <p>${text}</p><${Data} job=${job} />${messageField}
    <//>`;
}

/** @param {Bytes} queue @param {AbortSignal} signal */
async function readDeadEntries(queue, signal) {
  const entries = [];
  let after;
  do {
    /** @type {Params} */
    const params = { state: 'dead', limit: 1000, 'data-bytes': 0, 'start-after': after };
    /** @type {{jobs: Job[], next?: string}} */
    const { jobs, next } = await get(pathOf('queues', queue), params, signal);
    entries.push(...jobs.map((job) => toBytes(job.entry)));
    after = next && toBytes(next);
  } while (after);
  return entries;
}

/**
 * Retries the jobs that the dialog has counted, and none that fails later.
 * @param {{queue: Bytes, reload: () => void, onClose: () => void}} props
 */
function RetryAll({ queue, reload, onClose }) {
  const query = useQuery((signal) => readDeadEntries(queue, signal), [queue]);
  const entries = query.data ?? [];
  const { message, messageField } = useMessage();
  async function retry() {
    for (const entry of entries) {
      await call('POST', pathOf('failed-jobs', queue), { params: { entry }, message }).catch((error) => {
        if (error.reason !== 'JOB_NOT_FAILED') throw error; // otherwise another client was faster
      });
    }
    toast(`Retried ${count(entries.length, 'job')}`);
  }
  return html`
    <${Confirm} title="Retry ${query.data ? count(entries.length, 'dead letter') : 'dead letters'}" verb="Retry all"
      disabled=${entries.length === 0} run=${() => retry().finally(reload)} onClose=${onClose}
      equivalent=${{ concord: concord('queue retry', [queue], { all: true, message }) }}>
      <${Loaded} query=${query}>${() => html`<p>The jobs return to the queue, and a worker runs them again.</p>`}<//>${messageField}
    <//>`;
}

/** @param {Job} job */
function stateOf({ state, delay_ms: delay, since, worker }) {
  const { name, tone } = jobStates.find((known) => known.state === state) ?? { name: state, tone: 'plain' };
  return html`
    <div>
      <${State} tone=${tone}>${state === 'dead' ? 'Dead' : name}${delay ? ` for ${duration(delay)}` : ''}<//>
      ${since && html`<p class="muted small"><${Since} time=${since} />${worker && `, on ${showText(worker)}`}</p>`}
    </div>`;
}

/** The reason contains output of the program. @param {{job: Job}} props */
function Failure({ job: { reason, failed_at: time } }) {
  const [revealed, setRevealed] = useState(false);
  if (!reason) return html`<${None} />`;
  const button = html`<button type="button" class="small" onClick=${() => setRevealed(true)}>Show reason</button>`;
  return html`
    <div>
      ${!revealed && looksSecret('', reason) ? button : reason}${time && html`<p class="muted small"><${Since} time=${time} /></p>`}
    </div>`;
}

/** @param {{name: Bytes, state?: string, after?: Bytes}} props */
export function Jobs({ name, state, after }) {
  const params = { state, 'start-after': after };
  const read = (/** @type {AbortSignal} */ signal) => get(pathOf('queues', name), { ...params, 'data-bytes': maxDataBytes }, signal);
  const query = useQuery(read, [params], { every: 2000, costly: true });
  const summary = useQueues(2000, `${name}/`);
  const queue = summary.data?.find((one) => toBytes(one.name) === name);
  function reload() {
    query.reload();
    summary.reload();
  }
  const [dialog, open] = useDialog();
  /** @param {Job} job @param {keyof typeof changes} verb */
  const button = (job, verb) => mayChange(prefixScope(`${name}/`)) && html`
    <button class="small ${verb === 'Delete' ? 'risky' : ''}" aria-label="${verb} ${job.id}"
      onClick=${() => open(ChangeJob, { queue: name, job, verb, reload })}>
      ${verb}
    </button>`;
  /** @type {import('../../parts/layout.js').Column<Job>[]} */
  const columns = [
    { name: 'State', cell: stateOf },
    { name: 'Job', kind: 'mono', cell: (job) => showText(job.id) },
    { name: 'Data', cell: (job) => html`<${Data} job=${job} />` },
    { name: 'Last failure', cell: (job) => html`<${Failure} job=${job} />` },
    { name: 'Attempts', kind: 'number', cell: (job) => job.attempts },
    {
      name: '',
      cell: (job) => [['dead', 'delayed'].includes(job.state) && button(job, 'Retry'), job.state === 'dead' && button(job, 'Delete')],
    },
  ];
  const tabs = [{ name: 'All jobs', state: undefined }, ...jobStates].map((tab) => ({
    ...tab, href: link('queues', { name, state: tab.state }), current: tab.state === state,
    count: tab.state && summary.data && (queue?.[tab.state] ?? 0),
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
  const actions = html`
    ${queue && html`<span class="muted small">${count(workersOf(queue), 'worker')}</span>`}
    ${Boolean(queue?.dead) && mayChange(prefixScope(`${name}/`)) && html`
      <button onClick=${() => open(RetryAll, { queue: name, reload })}>Retry all dead letters</button>`}
    <a class="button" href=${link('queues')}><${Icon} name="back" />All queues</a>`;
  return html`
    <${Page} title="Queue ${show(name)}" actions=${actions}
      equivalent=${{ concord: concord('queue ls', [name]), curl: curl('GET', pathOf('queues', name), { params }) }}>
      ${queue?.stalled && html`
        <${Notice} tone="bad">No worker takes the jobs. The oldest one became available <${Since} time=${queue.since} />.<//>`}
      <${Tabs} label="State" tabs=${tabs} /><${Loaded} query=${query}>${list}<//>${dialog}
    <//>`;
}
