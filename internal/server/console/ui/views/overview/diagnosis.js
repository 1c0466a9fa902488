// The findings and the events of 'concord doctor'.

import { html, useState } from '../../lib/preact.js';
import { get } from '../../core/api.js';
import { dateTime } from '../../core/format.js';
import { useQuery } from '../../core/query.js';
import { readsTelemetry } from '../../core/rights.js';
import { Card, Table } from '../../parts/layout.js';
import { Advice } from '../../parts/notices.js';

/** @typedef {{kind: string, severity: string, problem: string, next: string}} Finding */
/** @typedef {{time_ms: number, member: string, text: string, position: number}} ClusterEvent */

const listed = 200;

/**
 * Returns the findings that neither the status nor the cards of the workloads show.
 * @param {Status | null | undefined} cluster
 */
export function useFindings(cluster) {
  const read = (/** @type {AbortSignal} */ signal) => (readsTelemetry() ? get('cluster/diagnosis', {}, signal) : Promise.resolve({}));
  /** @type {Finding[]} */
  const all = useQuery(read, [], { every: 5000 }).data?.findings ?? [];
  const elsewhere = ['service', 'queue', 'quota', 'leader', 'no_majority', 'member_down', 'member_fault', 'member_failed', 'link'];
  return all.filter(({ kind, problem }) => !elsewhere.includes(kind) && !cluster?.health.notes.some((note) => note.startsWith(problem)));
}

/** @param {{findings: Finding[]}} props */
export const Findings = ({ findings }) => findings.map(({ problem, next }) => html`<p><${Advice} text="${problem}; ${next}" /></p>`);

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
