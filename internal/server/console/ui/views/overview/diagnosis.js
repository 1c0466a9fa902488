// The findings and the events of 'concord doctor'.

import { html, useState } from '../../lib/preact.js';
import { get } from '../../core/api.js';
import { count, dateTime, sentence } from '../../core/format.js';
import { useQuery } from '../../core/query.js';
import { readsTelemetry } from '../../core/rights.js';
import { Command } from '../../parts/copy.js';
import { Icon } from '../../parts/icon.js';
import { Card, Table } from '../../parts/layout.js';
import { Badge } from '../../parts/notices.js';

/**
 * @typedef {{kind: string, severity: string, subject: string, headline: string, step: string,
 *   detail?: string, symptom?: boolean, cause?: string, evidence?: string,
 *   command?: string}} Finding
 */
/** @typedef {Finding & {symptoms: Finding[]}} Problem */
/** @typedef {{time_ms: number, member: string, text: string, position: number}} ClusterEvent */

const listed = 200;

/** The cards of the overview show these findings. They cannot count attempts. @param {Finding} f */
const isOnCard = ({ kind, cause }) => ['service', 'queue', 'quota'].includes(kind) && cause !== 'retries';

/**
 * Returns the problems with their symptoms, or undefined while the diagnosis is unknown.
 * @returns {Problem[] | undefined}
 */
export function useProblems() {
  const read = (/** @type {AbortSignal} */ signal) => (readsTelemetry() ? get('cluster/diagnosis', {}, signal) : Promise.resolve({}));
  const { data, error } = useQuery(read, [], { every: 5000 });
  if (error || !data?.findings) return undefined;
  /** @type {Problem[]} */
  const problems = [];
  for (const finding of /** @type {Finding[]} */ (data.findings)) {
    if (finding.symptom) problems.at(-1)?.symptoms.push(finding);
    else problems.push({ ...finding, symptoms: [] });
  }
  return problems.filter((problem) => !isOnCard(problem));
}

/** @param {Finding} finding */
export const needsAction = ({ severity }) => severity !== 'info';

/** @type {Record<string, Tone | undefined>} */
const tones = { critical: 'bad', warning: 'warn' };

/** @param {string} [text] */
const linesOf = (text) => (text ? text.split('\n') : []);

/**
 * Shows one line, and the rest after a click. The texts can quote a client, so only the field
 * command appears as a command.
 * @param {{problem: Problem}} props
 */
function ProblemLine({ problem: { severity, headline, evidence, detail, step, command, symptoms } }) {
  const [open, setOpen] = useState(false);
  return html`
    <li class="finding">
      <button type="button" class="disclosure" aria-expanded=${open} onClick=${() => setOpen(!open)}>
        <${Icon} name="chevron" /><${Badge} tone=${tones[severity]}>${severity}<//>
        <span class="finding-text">${headline}</span>
      </button>
      ${open && html`
        <dl>
          ${evidence && html`<dt>Evidence</dt>${linesOf(evidence).map((line) => html`<dd>${line}</dd>`)}`}
          ${detail && html`<dt>Detail</dt><dd>${detail}</dd>`}
          ${symptoms.length > 0 && html`<dt>Symptoms</dt>${symptoms.map((s) => html`<dd>${s.headline}</dd>`)}`}
          <dt>Next step</dt><dd>${sentence(step)}</dd>
          ${linesOf(command).map((line) => html`<dd><${Command} line=${line} /></dd>`)}
        </dl>`}
    </li>`;
}

/** @param {{problems: Problem[]}} props */
export function Problems({ problems }) {
  const [withInfo, setWithInfo] = useState(false);
  const infos = problems.filter((p) => !needsAction(p)).length;
  const shown = withInfo ? problems : problems.filter(needsAction);
  return problems.length > 0 && html`
    <ul class="findings">
      ${shown.map((p) => html`<${ProblemLine} key=${JSON.stringify([p.kind, p.subject, p.cause])} problem=${p} />`)}
      ${infos > 0 && html`
        <li class="muted small">
          ${count(infos, 'finding')} for information${' '}
          <button type="button" class="small" onClick=${() => setWithInfo(!withInfo)}>${withInfo ? 'Hide' : 'Show'}</button>
        </li>`}
    </ul>`;
}

/** @type {import('../../parts/layout.js').Column<ClusterEvent>[]} */
const columns = [
  { name: 'Time', cell: (e) => dateTime(new Date(e.time_ms)) },
  { name: 'Member', cell: (e) => e.member },
  { name: 'Event', cell: (e) => e.text },
];

function Timeline() {
  /** @type {ClusterEvent[]} */
  const all = useQuery((signal) => get('cluster/diagnosis', { since: '24h' }, signal), [], { every: 5000 }).data?.events ?? [];
  const rows = all.map((e, position) => ({ ...e, position })).slice(-listed).reverse();
  return html`<${Table} ...${{ columns, rows }} id=${(/** @type {ClusterEvent} */ e) => String(e.position)} />`;
}

export function Events() {
  const [shown, setShown] = useState(false);
  const button = html`<button class="small" onClick=${() => setShown(!shown)}>${shown ? 'Hide' : 'Show'} events</button>`;
  return readsTelemetry() && html`<${Card} title="Events" note="Last 24 hours" actions=${button}>${shown && html`<${Timeline} />`}<//>`;
}
