// The table of the members, and the changes of the cluster.

import { html, useState } from '../../lib/preact.js';
import { call } from '../../core/api.js';
import { toBytes } from '../../core/bytes.js';
import { concord, curl } from '../../core/commands.js';
import { count, duration, number, size } from '../../core/format.js';
import { managesCluster } from '../../core/rights.js';
import { outage, refreshCluster } from '../../core/session.js';
import { Confirm } from '../../parts/dialog.js';
import { Card, Table } from '../../parts/layout.js';
import { Badge, State, toast } from '../../parts/notices.js';

/** @param {Member} member */
export const labelOf = (member) => member.name || member.id;

const changes = {
  'move-leader': { verb: 'Make leader', done: 'is the leader', text: 'The current leader hands over. Requests wait for a moment.' },
  promote: { verb: 'Promote', done: 'is a voter', text: 'The learner becomes a voter, and then counts for the quorum.' },
  demote: {
    verb: 'Demote', done: 'is a learner',
    text: 'The member loses its vote until you promote it. Without another learner, the cluster then has fewer voters.',
  },
};

/** @param {{member: Member, change: keyof typeof changes, onClose: () => void}} props */
function ChangeMember({ member, change, onClose }) {
  const { verb, done, text } = changes[change];
  const json = { member: member.id };
  async function run() {
    await call('POST', `cluster/${change}`, { json });
    toast(`${labelOf(member)} ${done}`);
    refreshCluster();
  }
  const equivalent = { concord: concord(`cluster ${change}`, [toBytes(labelOf(member))]),
    curl: curl('POST', `cluster/${change}`, { json }) };
  return html`
    <${Confirm} title="${verb}: ${labelOf(member)}" verb=${verb} danger=${change === 'demote'} ...${{ run, onClose, equivalent }}>
      <p>${text}</p>
    <//>`;
}

/**
 * @param {{alarm: Alarm, name: string, alone: boolean, onClose: () => void}} props alone means that
 *   the member has no other alarm, which the concord command would clear too.
 */
export function ClearAlarm({ alarm, name, alone, onClose }) {
  const run = () => call('POST', 'cluster/clear-alarm', { json: alarm }).then(refreshCluster);
  const equivalent = {
    concord: alone ? concord('alarm clear', [toBytes(name)]) : undefined, curl: curl('POST', 'cluster/clear-alarm', { json: alarm }),
  };
  return html`
    <${Confirm} title="Clear the alarm ${alarm.type}" verb="Clear alarm" ...${{ run, onClose, equivalent }}>
      <p>Remove the cause first. Otherwise the alarm is raised again.</p>
    <//>`;
}

/** @param {Member} member */
function stateOf(member) {
  if (outage.value) return html`<${State} tone="plain">Unknown<//>`;
  if (!member.answered) {
    const silent = member.silent_ms > 0 ? ` for ${duration(member.silent_ms)}` : '';
    return html`<span title=${member.error}>
      <${State} tone=${member.connected ? 'warn' : 'bad'}>${member.connected ? 'No report' : `Unreachable${silent}`}<//>
    </span>`;
  }
  const wrong = member.wrong ?? [];
  if (member.unacknowledged && !member.copy) {
    return html`<div>
      <${State} tone="bad">${member.fault ? "Does not work" : "Cut off from the leader"}<//>
      ${member.fault && html`<p class="muted small">It ${member.fault}.</p>`}
      ${wrong.map(({ reason }) => html`<p class="muted small">${reason}</p>`)}
    </div>`;
  }
  if (wrong.length === 0) return html`<${State} tone="good">Up for ${duration(member.up_ms ?? 0)}<//>`;
  return html`<div>
    <${State} tone="warn">Up, with ${count(wrong.length, 'problem')}<//>
    ${wrong.map(({ reason }) => html`<p class="muted small">${reason}</p>`)}
  </div>`;
}

/** @param {Member} member */
function noVote(member) {
  if (member.learner && member.never_vote) return ' (never votes)';
  return member.demoted ? ' (demoted)' : '';
}

/** @param {{zones: Status['zones']}} props */
function ZoneSummary({ zones }) {
  if (!zones?.summary || outage.value) return null;
  return html`<p><${State} tone=${zones.list.some((zone) => zone.critical) ? 'warn' : 'good'}>Zones: ${zones.summary}<//></p>`;
}

/**
 * @param {{cluster: Status, open: ReturnType<typeof import('../../parts/dialog.js').useDialog>[1]}}
 *   props
 */
export function Members({ cluster, open }) {
  const [expanded, setExpanded] = useState(false);
  const mayManage = managesCluster() && cluster.health.serving && !outage.value;
  const managing = mayManage && expanded;
  /** @param {Member} member @param {keyof typeof changes} change */
  const button = (member, change) => html`
    <button class="small ${change === 'demote' ? 'risky' : ''}" aria-label="${changes[change].verb}: ${labelOf(member)}"
      onClick=${() => open(ChangeMember, { member, change })}>
      ${changes[change].verb}
    </button>`;
  /** @param {Member} m */
  const buttons = (m) => [
    m.answered && m.id !== cluster.leader && !m.never_vote && button(m, m.learner ? 'promote' : 'move-leader'),
    !m.learner && cluster.health.voters > 1 && button(m, 'demote'),
  ];
  /** @param {Member} m */
  const role = (m) => (m.id === cluster.leader ? 'leader' : m.role ?? (m.learner ? 'learner' : 'voter'));
  /** @type {import('../../parts/layout.js').Column<Member>[]} */
  const columns = [
    { name: 'Name', cell: (m) => html`<strong title="ID ${m.id}">${labelOf(m)}</strong>` },
    { name: 'Role', cell: (m) => html`<${Badge} tone=${m.id === cluster.leader ? 'info' : 'plain'}>${role(m)}${noVote(m)}<//>` },
    ...(cluster.zones ? [{ name: 'Zone', cell: (/** @type {Member} */ m) => m.zone ?? '–' }] : []),
    { name: 'State', cell: stateOf },
    { name: 'Address', kind: 'mono', cell: (m) => m.client_addrs[0] ?? m.peer_addrs[0] },
    { name: 'Lag', kind: 'number', cell: (m) => (m.answered ? number(m.lag_entries) : '–') },
    { name: 'Memory', kind: 'number', cell: (m) => size(m.memory?.resident_bytes) },
    { name: 'Disk free', kind: 'number', cell: (m) => size(m.disk?.free_bytes) },
    { name: 'Version', cell: (m) => m.version ?? '–' },
    ...(managing ? [{ name: '', cell: buttons }] : []),
  ];
  const toggle = mayManage && cluster.members.length > 1 && html`
    <button class="small" aria-expanded=${expanded} onClick=${() => setExpanded(!expanded)}>Manage members</button>`;
  return html`
    <${Card} title="Members" note="${cluster.health.voters_up} of ${count(cluster.health.voters, 'voter')} up" actions=${toggle}>
      <${ZoneSummary} zones=${cluster.zones} />
      <${Table} columns=${columns} rows=${cluster.members} id=${(/** @type {Member} */ m) => m.id} />
      ${managing && html`
        <p class="card-foot">
          <span>To remove a member, run <code>concord cluster remove NAME</code>. It also revokes the token of the machine.</span>
        </p>`}
    <//>`;
}
