import { html, useState } from '../../lib/preact.js';
import { call, get } from '../../core/api.js';
import { percentEncode, toBytes } from '../../core/bytes.js';
import { concord, curl, sequence } from '../../core/commands.js';
import { announce } from '../../core/live.js';
import { useQuery } from '../../core/query.js';
import { mayChange, prefixScope, servicesRoot } from '../../core/rights.js';
import { link } from '../../core/route.js';
import { looksSecret } from '../../core/secrets.js';
import { status } from '../../core/session.js';
import { useStore } from '../../core/store.js';
import { Command } from '../../parts/copy.js';
import { Confirm, Field, useDialog } from '../../parts/dialog.js';
import { Filter, FilteredTable, Hidden, passesFilter } from '../../parts/filter.js';
import { Card, Page, Tabs } from '../../parts/layout.js';
import { Badge, Empty, Loaded, Notice, Since, State, toast } from '../../parts/notices.js';
import { AuthorName } from '../history/changes.js';
import { ownScopes, stateOf, states, useServices } from './data.js';

/** @typedef {import('./data.js').JudgedService} JudgedService */

const maxServices = 100;
const maxInstances = 200;

/** @param {{service: string, id: string, disabled: boolean, onClose: () => void}} props */
function Maintenance({ service, id, disabled, onClose }) {
  const [reason, setReason] = useState('');
  const [verb, method] = disabled ? ['Enable', 'DELETE'] : ['Disable', 'PUT'];
  const path = `service-maintenance/${service}/${percentEncode(id).replaceAll('/', '%2F')}`;
  const params = { reason: toBytes(reason) || undefined };
  async function run() {
    await call(method, path, { params });
    toast(`${verb}d ${id}`);
    announce();
  }
  const equivalent = { concord: concord(`service ${verb.toLowerCase()}`, [service, id], params), curl: curl(method, path, { params }) };
  return html`
    <${Confirm} title="${verb} ${id}" ...${{ verb, run, onClose, equivalent }}>
      <p>
        ${disabled ? 'Clients receive the instance again when it is healthy.' : 'Clients no longer receive the instance, by DNS or HTTP.'}
      </p>
      ${!disabled && html`<${Field} label="Reason" hint="optional" value=${reason} onValue=${setReason} />`}
    <//>`;
}

const tones = { down: 'bad', unknown: 'warn', disabled: 'plain', up: 'good' };
const words = { down: 'Down', unknown: 'Unknown', disabled: 'Disabled', up: 'Up' };

/** Shows the author and the time of a maintenance. @param {{service: string, instance: Instance}} props */
function DisabledBy({ service, instance: { id, reason } }) {
  const key = toBytes(`${servicesRoot}${service}/${id.replaceAll('/', '%2F')}/maintenance/health`);
  const { data, error } = useQuery((signal) => get('history/blame', { key }, signal), [key, reason]);
  useStore(status); // advances the age
  /** @type {{author?: Author, time?: string}} */
  const { author, time } = data?.keys[0]?.record ?? {};
  if (!author || !time) return Boolean(data ?? error) && html`<p class="muted small">The author and the time are unknown.</p>`;
  return html`<p class="muted small">Disabled by <${AuthorName} author=${author} />, <${Since} time=${time} /></p>`;
}

/** @param {Instance} instance */
const labelsOf = ({ tags = [], meta = {}, weight = 1 }) => [
  ...tags, ...Object.entries(meta).map(([name, value]) => `${name}=${looksSecret(name, value) ? '(hidden)' : value}`),
  ...weight > 1 ? [`weight ${weight}`] : [],
];

/** @param {Instance} instance */
const addressOf = ({ address, port }) => address && `${address.includes(':') ? `[${address}]` : address}:${port}`;

/** @param {JudgedService} service @param {string | undefined} state */
const matching = ({ name, instances }, state) => instances.filter((i) =>
  (!state || stateOf(i) === state) && passesFilter(name, i.id, addressOf(i), stateOf(i), i.reason, ...labelsOf(i)));

/** @param {{service: JudgedService, state?: string, open: ReturnType<typeof useDialog>[1]}} props */
function ServiceCard({ service, state, open }) {
  const { name, instances, massFailure, invalid, up, tone } = service;
  const prefix = `${servicesRoot}${name}/`;
  /** @param {Instance} instance */
  const button = ({ id, disabled }) => mayChange(prefixScope(prefix)) && html`
    <button class="small" aria-label="${disabled ? 'Enable' : 'Disable'} ${id}"
      onClick=${() => open(Maintenance, { service: name, id, disabled })}>
      ${disabled ? 'Enable' : 'Disable'}
    </button>`;
  /** @type {import('../../parts/layout.js').Column<Instance>[]} */
  const columns = [
    { name: 'State', cell: (i) => html`<${State} tone=${tones[stateOf(i)]}>${words[stateOf(i)]}${i.retained && ', retained'}<//>` },
    {
      name: 'Instance', kind: 'mono',
      cell: (i) => html`<div>${i.id}${addressOf(i) !== i.id && html`<p class="muted">${addressOf(i)}</p>`}</div>`,
    },
    {
      name: 'Reason',
      cell: (i) => html`
        <div>${i.reason ?? html`<span class="muted">–</span>`}${i.disabled && html`<${DisabledBy} service=${name} instance=${i} />`}</div>`,
    },
    { name: 'Tags', cell: (i) => html`<div class="badges">${labelsOf(i).map((label) => html`<${Badge}>${label}<//>`)}</div>` },
    { name: '', cell: button },
  ];
  const history = html`<a class="small" href=${link('history', { prefix, all: '1' })} aria-label="Changes of ${name}">Changes</a>`;
  return html`
    <${Card} title=${name} note=${html`<${Badge} tone=${tone}>${up} of ${instances.length} up<//>`} actions=${history}>
      ${massFailure && html`<${Notice} tone="warn">Most instances have failed within seconds. Clients still receive the retained ones.<//>`}
      ${invalid.map(({ key, reason }) => html`<${Notice} tone="warn">The key <code>${key}</code> is no valid instance: ${reason}<//>`)}
      <${FilteredTable} kind="instances" noun="instance" total=${instances.length} limit=${maxInstances} columns=${columns}
        rows=${matching(service, state)} id=${(/** @type {Instance} */ i) => i.id} />
    <//>`;
}

const NoServices = () => html`
  <${Empty} icon="services" title="No services">
    <p>Register an instance. Clients then find it by DNS or HTTP, as long as it is healthy.</p>
    <${Command} line=${concord('service register', ['web'], { port: 8080, check: 'tcp' })} />
  <//>`;

/** Counts the instances in each state. @param {{all: JudgedService[], state?: string, filter?: Bytes}} props */
function StateTabs({ all, state, filter }) {
  const found = all.flatMap((service) => service.instances).map(stateOf);
  const tabs = [undefined, ...states].map((own) => ({
    name: own ? words[own] : 'All instances', href: link('services', { state: own, filter }), current: own === state,
    count: found.filter((one) => !own || one === own).length, tone: own && tones[own],
  }));
  return html`<${Tabs} label="State" tabs=${tabs.filter((tab, i) => i === 0 || tab.current || tab.count > 0)} />`;
}

/** @param {{params: Record<string, Bytes | undefined>}} props */
export function View({ params: { state, filter } }) {
  const query = useServices();
  const [dialog, open] = useDialog();
  const own = ownScopes();
  /** @param {JudgedService[]} all */
  function list(all) {
    if (all.length === 0) return html`<${NoServices} />`;
    const shown = all.filter((service) => (!state && passesFilter(service.name)) || matching(service, state).length > 0);
    return html`
      <${StateTabs} ...${{ all, state, filter }} />
      ${shown.slice(0, maxServices).map((service) => html`<${ServiceCard} key=${service.name} ...${{ service, state, open }} />`)}
      <${Hidden} noun="service" total=${all.length} matching=${shown.length} limit=${maxServices} />`;
  }
  const equivalent = sequence((own ? query.data?.map(({ name }) => [name]) ?? [] : [[]]).map((only) => ({
    concord: concord('service ls', only, { all: true }), curl: curl('GET', ['services', ...only].join('/'), { params: { all: true } }),
  })));
  return html`
    <${Page} title="Services" partial=${Boolean(own)} actions=${html`<${Filter} label="Filter services" />`} equivalent=${equivalent}>
      <${Loaded} query=${query}>${list}<//>${dialog}
    <//>`;
}
