// The first page: is anything broken?

import { html, useLayoutEffect } from '../../lib/preact.js';
import { concord, curl } from '../../core/commands.js';
import { ago, count, number, sentence, size } from '../../core/format.js';
import { managesCluster } from '../../core/rights.js';
import { headlineTone, outage, ownMember, self, status, useClusterName, verdict } from '../../core/session.js';
import { useStore } from '../../core/store.js';
import { useDialog } from '../../parts/dialog.js';
import { Icon } from '../../parts/icon.js';
import { Page } from '../../parts/layout.js';
import { Advice, Notice } from '../../parts/notices.js';
import { Charts } from './charts.js';
import { Events, needsAction, Problems, useProblems } from './diagnosis.js';
import { ClearAlarm, labelOf, Members } from './members.js';
import { Quotas } from './quotas.js';
import { headlineOf, useWorkloads, WorkloadCard } from './workloads.js';

/** @param {{cluster: Status, workloads: import('./workloads.js').Workload[]}} props */
function Verdict({ cluster, workloads }) {
  const failures = headlineOf(workloads);
  const error = useStore(outage);
  const own = verdict(cluster, error);
  const onlyWorkloads = own.tone === 'good' && failures !== '';
  const problems = useProblems();
  const other = failures || (problems?.some(needsAction) && 'Needs attention');
  /** @type {Tone} */
  const otherTone = workloads.some((workload) => workload.outage) ? 'bad' : 'warn';
  const { tone, word } = own.tone === 'good' && other ? { tone: otherTone, word: other } : own;
  useLayoutEffect(() => {
    headlineTone.set(tone);
    return () => headlineTone.set(undefined);
  }, [tone]);
  const { summary, next, notes, serving, voters, voters_up: up } = cluster.health;
  // Findings and notes have their own next steps, which precede the advice to add voters.
  const secondary = onlyWorkloads || (serving && problems?.some(needsAction)) || (serving && up === voters && notes.length > 0);
  // The findings include the notes, except for the cautions in an outage.
  const showsNotes = !problems || !serving;
  return html`
    <div class="verdict ${tone}" role="status">
      <span class="verdict-icon"><${Icon} name=${tone} /></span>
      <div>
        <h2>${word}</h2>
        <p>${error ? `Last status: ${summary}` : onlyWorkloads ? `The cluster itself works: ${summary}` : sentence(summary)}</p>
        ${showsNotes && notes.map((note) => html`<p>${sentence(note)}</p>`)}
        ${next && !secondary && html`<p class="next"><strong>Next step</strong> <${Advice} text=${next} /></p>`}
      </div>
    </div>
    <${Problems} problems=${problems ?? []} />`;
}

/** @param {{name: string, value: Children, detail: Children}} props */
const Fact = ({ name, value, detail }) => html`<div><dt>${name}</dt><dd class="fact">${value}</dd><dd class="muted">${detail}</dd></div>`;

/** @param {Status['backups']} backups */
function lastBackup(backups) {
  if (!backups) return { value: 'None scheduled', detail: html`Run <code>concord backup schedule</code>` };
  const { verified_age_ms: verified, upload_age_ms: upload, destination } = backups;
  const detail = html`<span title=${destination}>${upload < 0 ? destination : `Last upload ${ago(upload)}`}</span>`;
  return { value: verified < 0 ? 'None yet' : ago(verified), detail };
}

/** @param {{cluster: Status}} props */
function Facts({ cluster }) {
  const own = ownMember();
  const leader = cluster.members.find((member) => member.id === cluster.leader);
  /** @param {'connections' | 'watches'} name */
  const total = (name) => cluster.members.reduce((sum, member) => sum + (member.load?.[name] ?? 0), 0);
  const watches = total('watches');
  return html`
    <dl class="facts">
      <${Fact} name="Leader" value=${leader ? labelOf(leader) : 'None'} detail="Term ${number(cluster.term)}" />
      <${Fact} name="Keys" value=${own?.load ? number(own.load.keys) : '–'} detail="${size(own?.memory?.state_bytes)} of reserved memory" />
      <${Fact} name="Revision" value=${own?.revision ? number(own.revision) : '–'} detail=${own?.load && count(own.load.leases, 'lease')} />
      <${Fact} name="Connections" value=${number(total('connections'))}
        detail="${number(watches)} ${watches === 1 ? 'watch' : 'watches'}" />
      <${Fact} name="Last backup" ...${lastBackup(cluster.backups)} />
    </dl>`;
}

export function View() {
  const cluster = useStore(status);
  const [dialog, open] = useDialog();
  const [workloads, clusterName] = [useWorkloads(), useClusterName()];
  if (!cluster) return null;
  const alarms = cluster.alarms.map((alarm) => {
    const member = cluster.members.find(({ id }) => id === alarm.member);
    const name = member ? labelOf(member) : alarm.member;
    const alone = cluster.alarms.filter((other) => other.member === alarm.member).length === 1;
    const button = managesCluster() && cluster.health.serving && html`
      <button class="small" onClick=${() => open(ClearAlarm, { alarm, name, alone })}>Clear alarm</button>`;
    return html`<${Notice} tone="bad" action=${button}>
      ${name === '0' ? 'The cluster' : `Member ${name}`} has the alarm <strong>${alarm.type}</strong>.<//>`;
  });
  return html`
    <${Page} title="Overview"
      actions=${html`<span class="muted small">Cluster <strong>${clusterName}</strong> · <code>${cluster.cluster_id}</code></span>`}
      equivalent=${{ concord: concord('cluster status'), curl: curl('GET', 'cluster/status') }}>
      <section class="card"><${Verdict} cluster=${cluster} workloads=${workloads} /><${Facts} cluster=${cluster} /></section>
      ${alarms}
      <div class="workloads">${workloads.map((workload) => html`<${WorkloadCard} ...${workload} />`)}</div>
      <${Members} cluster=${cluster} open=${open} />
      <${Quotas} />
      <${Charts} />
      <${Events} />
      ${!self.value?.auth_enabled && html`
        <${Notice} tone="warn">
          Authentication is off: every client that reaches this port can change all keys and members. <a href="#/permissions">Turn it on</a>
        <//>`}
      ${dialog}
    <//>`;
}
