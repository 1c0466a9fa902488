import { html, useState } from '../lib/preact.js';
import { call, get } from '../core/api.js';
import { percentEncode, toBytes } from '../core/bytes.js';
import { concord, curl, sequence } from '../core/commands.js';
import { count } from '../core/format.js';
import { announce, useLive, useStream } from '../core/live.js';
import { useQuery } from '../core/query.js';
import { may, mayChange, prefixScope, readableScopes } from '../core/rights.js';
import { consistency } from '../core/session.js';
import { Command } from '../parts/copy.js';
import { Confirm, Field, useDialog } from '../parts/dialog.js';
import { Filter, filterText, passesFilter } from '../parts/filter.js';
import { Card, Page, Table } from '../parts/layout.js';
import { Badge, Empty, Loaded, Notice, State, toast } from '../parts/notices.js';
import { isLevel, nameOf, read } from './keys/data.js';

const root = '_concord/services/';
const maxServices = 100;
const maxInstances = 200;

/** Returns the prefixes that cover whole services for a restricted caller, or undefined if it may read all. */
function ownScopes() {
  if (may('read', prefixScope(root))) return undefined;
  return readableScopes().filter(({ name, prefix }) => prefix && /^_concord\/services\/[^/]+\/?$/.test(name));
}

/** @param {AbortSignal} signal @returns {Promise<Service[]>} */
async function loadServices(signal) {
  const params = { all: true, consistency: consistency() };
  const own = ownScopes();
  if (!own) return (await get('services', params, signal)).services;
  /** A prefix without a final slash can cover several services. @param {Scope} scope @returns {Promise<string[]>} */
  const foldersOf = async ({ name }) => (name.endsWith('/') ? [name]
    : (await read({ prefix: name, delimiter: '/', 'keys-only': true }, signal)).keys.filter(isLevel).map(nameOf));
  const folders = (await Promise.all(own.map(foldersOf))).flat();
  return Promise.all(folders.map((folder) => get(`services/${percentEncode(folder.slice(root.length, -1))}`, params, signal)));
}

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

/** @param {Instance} instance */
function stateOf({ state, disabled, retained }) {
  if (disabled) return html`<${State} tone="plain">Disabled<//>`;
  if (state === 'up') return html`<${State} tone="good">Up<//>`;
  if (state === 'down') return html`<${State} tone="bad">${retained ? 'Down, retained' : 'Down'}<//>`;
  return html`<${State} tone="warn">Unknown<//>`;
}

/** @param {Instance} instance */
const labelsOf = ({ tags = [], meta = {}, weight = 1 }) =>
  [...tags, ...Object.entries(meta).map(([name, value]) => `${name}=${value}`), ...weight > 1 ? [`weight ${weight}`] : []];

/** @param {Instance} instance */
const addressOf = ({ address, port }) => address && `${address.includes(':') ? `[${address}]` : address}:${port}`;

/** @param {{service: Service, open: ReturnType<typeof useDialog>[1]}} props */
function ServiceCard({ service, open }) {
  const { name, mass_failure: massFailure, invalid = [], stopped = [] } = service;
  const instances = [
    ...service.instances ?? [],
    ...stopped.map(({ id, reason }) => ({ id, reason: `not registered; ${reason}`, address: '', port: 0, state: 'down', disabled: true })),
  ];
  const up = instances.filter(({ state }) => state === 'up').length;
  /** @param {Instance} instance */
  const button = ({ id, disabled }) => mayChange(prefixScope(`${root}${name}/`)) && html`
    <button class="small" aria-label="${disabled ? 'Enable' : 'Disable'} ${id}"
      onClick=${() => open(Maintenance, { service: name, id, disabled })}>
      ${disabled ? 'Enable' : 'Disable'}
    </button>`;
  /** @type {import('../parts/layout.js').Column<Instance>[]} */
  const columns = [
    { name: 'State', cell: stateOf },
    {
      name: 'Instance', kind: 'mono',
      cell: (i) => html`<div>${i.id}${addressOf(i) !== i.id && html`<p class="muted">${addressOf(i)}</p>`}</div>`,
    },
    { name: 'Reason', cell: (i) => i.reason ?? html`<span class="muted">–</span>` },
    { name: 'Tags', cell: (i) => html`<div class="badges">${labelsOf(i).map((label) => html`<${Badge}>${label}<//>`)}</div>` },
    { name: '', cell: button },
  ];
  const rows = instances.filter((i) => passesFilter(name, i.id, i.address, ...labelsOf(i)));
  const tone = up === 0 ? 'bad' : up < instances.length ? 'warn' : 'good';
  return html`
    <${Card} title=${name} note=${html`<${Badge} tone=${tone}>${up} of ${instances.length} up<//>`}>
      ${massFailure && html`<${Notice} tone="warn">Most instances have failed within seconds. Clients still receive the retained ones.<//>`}
      ${invalid.map(({ key, reason }) => html`<${Notice} tone="warn">The key <code>${key}</code> is no valid instance: ${reason}<//>`)}
      <${Table} kind="instances" columns=${columns} rows=${rows.slice(0, maxInstances)} id=${(/** @type {Instance} */ i) => i.id} />
      ${rows.length > maxInstances && html`<p class="card-foot">${count(rows.length - maxInstances, 'more instance')}. Use the filter.</p>`}
    <//>`;
}

const NoServices = () => html`
  <${Empty} icon="services" title="No services">
    <p>Register an instance. Clients then find it by DNS or HTTP, as long as it is healthy.</p>
    <${Command} line=${concord('service register', ['web'], { port: 8080, check: 'tcp' })} />
  <//>`;

export function View() {
  const query = useQuery(loadServices, [], { costly: true });
  const [dialog, open] = useDialog();
  const own = ownScopes();
  useStream(own ?? [prefixScope(root)]);
  useLive(query, () => true);
  /** @param {Service[]} all */
  function list(all) {
    if (all.length === 0) return html`<${NoServices} />`;
    const shown = all.filter((s) => passesFilter(s.name) || s.instances?.some((i) => passesFilter(i.id, i.address, ...labelsOf(i))));
    return html`
      ${shown.slice(0, maxServices).map((service) => html`<${ServiceCard} key=${service.name} service=${service} open=${open} />`)}
      ${shown.length > maxServices && html`<p class="muted">${count(shown.length - maxServices, 'more service')}. Use the filter.</p>`}
      ${shown.length === 0 && html`<p class="muted">No service matches “${filterText()}”.</p>`}`;
  }
  const equivalent = sequence((own ? query.data?.map(({ name }) => [name]) ?? [] : [[]]).map((only) => ({
    concord: concord('service ls', only, { all: true }), curl: curl('GET', ['services', ...only].join('/'), { params: { all: true } }),
  })));
  return html`
    <${Page} title="Services" actions=${html`<${Filter} label="Filter services" />`} equivalent=${equivalent}>
      <${Loaded} query=${query}>${list}<//>${dialog}
    <//>`;
}
