// The page of one service: its instances, their checks, and the last output of those that have
// failed.

import { html, useState } from '../../lib/preact.js';
import { call, get } from '../../core/api.js';
import { percentEncode, show, toBytes } from '../../core/bytes.js';
import { concord, curl } from '../../core/commands.js';
import { announce } from '../../core/live.js';
import { useQuery } from '../../core/query.js';
import { mayChange, prefixScope, servicesRoot } from '../../core/rights.js';
import { link } from '../../core/route.js';
import { looksSecret } from '../../core/secrets.js';
import { status } from '../../core/session.js';
import { useStore } from '../../core/store.js';
import { Confirm, Field, useDialog } from '../../parts/dialog.js';
import { Filter, FilteredTable, passesFilter } from '../../parts/filter.js';
import { Icon } from '../../parts/icon.js';
import { Card, Page, Tabs } from '../../parts/layout.js';
import { Badge, Empty, Loaded, None, Notice, Since, State, toast } from '../../parts/notices.js';
import { AuthorName } from '../history/changes.js';
import { useMessage } from '../history/message.js';
import { stateOf, states, useService } from './data.js';

/** @typedef {import('./data.js').JudgedService} JudgedService */

const maxInstances = 200;

/** @param {string} route @param {string} service @param {string} id */
const pathOf = (route, service, id) => `${route}/${service}/${percentEncode(id).replaceAll('/', '%2F')}`;

/**
 * @param {{service: string, id: string, disabled: boolean, isLast: boolean, onClose: () => void}}
 *   props isLast means that no other instance is healthy.
 */
function Maintenance({ service, id, disabled, isLast, onClose }) {
  const [reason, setReason] = useState('');
  const [verb, method] = disabled ? ['Enable', 'DELETE'] : ['Disable', 'PUT'];
  const path = pathOf('service-maintenance', service, id);
  const params = { reason: toBytes(reason) || undefined };
  async function run() {
    await call(method, path, { params });
    toast(`${verb}d ${id}`);
    announce();
  }
  const equivalent = { concord: concord(`service ${verb.toLowerCase()}`, [service, id], params), curl: curl(method, path, { params }) };
  return html`
    <${Confirm} title="${verb} ${id}" danger=${isLast} ...${{ verb, run, onClose, equivalent }}>
      <p>
        ${disabled ? 'Clients receive the instance again when it is healthy.' : 'Clients no longer receive the instance, by DNS or HTTP.'}
      </p>
      ${isLast && html`<${Notice} tone="warn">This is the last healthy instance. Clients then find none for this service.<//>`}
      ${!disabled && html`<${Field} label="Reason" hint="optional" value=${reason} onValue=${setReason} />`}
    <//>`;
}

/** @param {{service: string, id: string, onClose: () => void}} props */
function Deregistration({ service, id, onClose }) {
  const path = pathOf('services', service, id);
  const { message, messageField } = useMessage();
  async function run() {
    await call('DELETE', path, { message });
    toast(`Deregistered ${id}`);
    announce();
  }
  const equivalent = { concord: concord('service deregister', [service, id], { message }), curl: curl('DELETE', path, { message }) };
  return html`
    <${Confirm} title="Deregister ${id}" verb="Deregister" danger ...${{ run, onClose, equivalent }}>
      <p>The instance leaves the list with its health check. It returns only when it is registered again, even if it recovers.</p>
      ${messageField}
    <//>`;
}

const tones = { down: 'bad', unknown: 'warn', disabled: 'plain', up: 'good' };
const words = { down: 'Down', unknown: 'Unknown', disabled: 'Disabled', up: 'Up' };

/**
 * Shows the author and the time of a maintenance.
 * @param {{service: string, instance: Instance}} props
 */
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
const metadataOf = ({ meta = {} }) =>
  Object.entries(meta).map(([name, value]) => `${name}=${looksSecret(name, value) ? '(hidden)' : value}`);

/** @param {Instance} instance */
const addressOf = ({ address, port }) => address && `${address.includes(':') ? `[${address}]` : address}:${port}`;

/** @param {Instance} instance */
const wordOf = (instance) => (instance.crashed ? 'Crashed' : words[stateOf(instance)]);

/**
 * Returns the instances that have a state and pass the filter.
 * @param {JudgedService} service
 * @param {string | undefined} state
 */
export const matching = ({ name, instances }, state) => instances.filter((i) => (!state || stateOf(i) === state) &&
  passesFilter(name, i.id, addressOf(i), stateOf(i), wordOf(i), i.reason, ...i.tags ?? [], ...metadataOf(i)));

/**
 * Counts the instances in each state.
 * @param {{all: JudgedService[], state?: string, hrefOf: (state?: string) => string}} props
 */
export function StateTabs({ all, state, hrefOf }) {
  const found = all.flatMap((service) => service.instances).map(stateOf);
  const tabs = [undefined, ...states].map((own) => ({
    name: own ? words[own] : 'All instances', href: hrefOf(own), current: own === state,
    count: found.filter((one) => !own || one === own).length, tone: own && tones[own],
  }));
  return html`<${Tabs} label="State" tabs=${tabs.filter((tab, i) => i === 0 || tab.current || tab.count > 0)} />`;
}

/** @param {{instance: Instance}} props */
function LastOutput({ instance: { id, output } }) {
  const [revealed, setRevealed] = useState(false);
  const hidden = !revealed && looksSecret('', output);
  const button = html`<button type="button" class="small" onClick=${() => setRevealed(true)}>Show output</button>`;
  return html`
    <${Card} title="Last output of ${id}">
      ${hidden ? html`<p class="card-body muted">The content suggests a secret. ${button}</p>`
        : html`<pre class="card-body output">${output?.trimEnd()}</pre>`}
    <//>`;
}

/**
 * An instance without a check has a TTL.
 * @param {Instance} instance
 * @param {Map<Bytes, Check> | undefined} checks
 */
function checkOf({ id, crashed, stopped, retained }, checks) {
  const check = checks?.get(id.replaceAll('/', '%2F'));
  if (!check) return !checks || crashed || stopped || retained ? html`<${None} />` : 'None; it renews a TTL';
  const url = looksSecret('', check.url) ? '(hidden)' : check.url;
  return html`<div><p class="mono">${url}</p>${check.interval && html`<p class="muted small">every ${check.interval}</p>`}</div>`;
}

/** @param {Instance} instance */
function propertiesOf(instance) {
  const { tags = [], weight = 1 } = instance;
  return html`
    <div>
      <div class="badges">${tags.map((tag) => html`<${Badge}>${tag}<//>`)}</div>
      ${metadataOf(instance).map((entry) => html`<p class="mono muted small">${entry}</p>`)}
      ${weight > 1 && html`<p class="muted small">Weight ${weight}</p>`}
    </div>`;
}

/**
 * @param {string} service
 * @param {number} up The number of healthy instances.
 * @param {Map<Bytes, Check> | undefined} checks
 * @param {ReturnType<typeof useDialog>[1]} open
 * @returns {import('../../parts/layout.js').Column<Instance>[]}
 */
function columnsOf(service, up, checks, open) {
  /**
   * @param {string} verb
   * @param {Instance} instance
   * @param {import('preact').ComponentType<any>} dialog
   */
  function button(verb, instance, dialog) {
    const { id, disabled } = instance;
    const isLast = up === 1 && stateOf(instance) === 'up';
    return mayChange(prefixScope(`${servicesRoot}${service}/`)) && html`
      <button class="small ${dialog === Deregistration ? 'risky' : ''}" aria-label="${verb} ${id}"
        onClick=${() => open(dialog, { service, id, disabled, isLast })}>${verb}</button>`;
  }
  return [
    {
      name: 'State',
      cell: (i) => html`
        <div>
          <${State} tone=${tones[stateOf(i)]}>${wordOf(i)}${i.retained && ', retained'}<//>
          ${i.since && html`<p class="muted small"><${Since} time=${i.since} /></p>`}
        </div>`,
    },
    {
      name: 'Instance', kind: 'mono',
      cell: (i) => html`<div>${i.id}${addressOf(i) !== i.id && html`<p class="muted">${addressOf(i)}</p>`}</div>`,
    },
    {
      name: 'Reason',
      cell: (i) => html`
        <div>${i.reason ?? html`<${None} />`}${i.disabled && html`<${DisabledBy} service=${service} instance=${i} />`}</div>`,
    },
    { name: 'Check', cell: (i) => checkOf(i, checks) },
    { name: 'Tags and metadata', cell: propertiesOf },
    {
      name: '',
      cell: (i) => [
        stateOf(i) === 'down' && button('Deregister', i, Deregistration),
        !i.crashed && button(i.disabled ? 'Enable' : 'Disable', i, Maintenance),
      ],
    },
  ];
}

/** @param {{name: Bytes, state?: string, filter?: Bytes}} props */
export function Instances({ name, state, filter }) {
  const query = useService(name);
  const [dialog, open] = useDialog();
  useStore(status); // advances the ages
  const history = link('history', { prefix: `${servicesRoot}${name}/`, all: '1' });
  /** @param {{service: JudgedService, checks?: Map<Bytes, Check>}} data */
  function list({ service, checks }) {
    const { instances, massFailure, invalid, tone, health } = service;
    if (instances.length + invalid.length === 0) return html`<${Empty} icon="services" title="No instance is registered" />`;
    const rows = matching(service, state);
    return html`
      <${StateTabs} all=${[service]} state=${state}
        hrefOf=${(/** @type {string} */ own) => link('services', { name, state: own, filter })} />
      <${Card} title="Instances" note=${html`<${Badge} tone=${tone}>${health}<//>`}>
        ${massFailure && html`
          <${Notice} tone="warn">
            Most instances have failed within seconds. Clients still receive the retained ones. If they will not return,
            run <code>concord service forget ${name}</code>.
          <//>`}
        ${invalid.map(({ key, reason }) => html`<${Notice} tone="warn">The key <code>${key}</code> is no valid instance: ${reason}<//>`)}
        <${FilteredTable} kind="instances" noun="instance" total=${instances.length} limit=${maxInstances} rows=${rows}
          columns=${columnsOf(name, service.up, checks, open)} id=${(/** @type {Instance} */ i) => i.id} />
      <//>
      ${rows.slice(0, maxInstances).filter((i) => i.output).map((i) => html`<${LastOutput} key=${i.id} instance=${i} />`)}`;
  }
  const actions = html`
    <${Filter} label="Filter instances" /><a class="button" href=${history} aria-label="Changes of ${show(name)}">Changes</a>
    <a class="button" href=${link('services')}><${Icon} name="back" />All services</a>`;
  const equivalent = {
    concord: concord('service ls', [name], { all: true }), curl: curl('GET', `services/${percentEncode(name)}`, { params: { all: true } }),
  };
  return html`
    <${Page} title="Service ${show(name)}" actions=${actions} equivalent=${equivalent}><${Loaded} query=${query}>${list}<//>${dialog}<//>`;
}
