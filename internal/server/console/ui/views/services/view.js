// The list of the services, with one row each.

import { html } from '../../lib/preact.js';
import { concord, curl, sequence } from '../../core/commands.js';
import { link } from '../../core/route.js';
import { status } from '../../core/session.js';
import { useStore } from '../../core/store.js';
import { Commands } from '../../parts/copy.js';
import { Filter, FilteredTable, passesFilter } from '../../parts/filter.js';
import { Page } from '../../parts/layout.js';
import { Badge, Empty, Loaded, None, Since, State } from '../../parts/notices.js';
import { ownScopes, serviceLink, useServices } from './data.js';
import { Instances, matching, StateTabs } from './instances.js';

/** @typedef {import('./data.js').JudgedService} JudgedService */

const maxTags = 3;

/** @param {JudgedService} service */
function tagsOf({ instances }) {
  const tags = [...new Set(instances.flatMap((instance) => instance.tags ?? []))];
  const rest = tags.length > maxTags && html`<span class="muted small">+${tags.length - maxTags}</span>`;
  return html`<div class="badges">${tags.slice(0, maxTags).map((tag) => html`<${Badge}>${tag}<//>`)}${rest}</div>`;
}

/** @type {import('../../parts/layout.js').Column<JudgedService>[]} */
const columns = [
  { name: 'Service', cell: ({ name }) => html`<a class="strong cut" href=${serviceLink(name)} title=${name}>${name}</a>` },
  { name: 'Instances', cell: ({ tone, health }) => html`<${State} tone=${tone}>${health}<//>` },
  { name: 'Failed', cell: ({ since }) => (since ? html`<${Since} time=${since} />` : html`<${None} />`) },
  { name: 'Reason', cell: ({ reason }) => (reason ? html`<span class="cut" title=${reason}>${reason}</span>` : html`<${None} />`) },
  { name: 'Tags', cell: tagsOf },
];

const NoServices = () => html`
  <${Empty} icon="services" title="No services">
    <p>Register an instance. Clients then find it by DNS or HTTP, as long as it is healthy.</p>
    <${Commands} concord=${concord('service register', ['web'], { port: 8080, check: 'tcp' })} />
  <//>`;

/** @param {{state?: string, filter?: Bytes}} props */
function Services({ state, filter }) {
  const query = useServices();
  const own = ownScopes();
  useStore(status); // advances the ages
  /** @param {JudgedService} service */
  const shown = (service) => (!state && passesFilter(service.name)) || matching(service, state).length > 0;
  /** @param {JudgedService[]} all */
  const list = (all) => (all.length === 0 ? html`<${NoServices} />` : html`
    <${StateTabs} all=${all} state=${state} hrefOf=${(/** @type {string} */ own) => link('services', { state: own, filter })} />
    <div class="card">
      <${FilteredTable} kind="services" noun="service" total=${all.length} columns=${columns} rows=${all.filter(shown)}
        id=${(/** @type {JudgedService} */ service) => service.name} />
    </div>`);
  const equivalent = sequence((own ? query.data?.map(({ name }) => [name]) ?? [] : [[]]).map((only) => ({
    concord: concord('service ls', only, { all: true }), curl: curl('GET', ['services', ...only].join('/'), { params: { all: true } }),
  })));
  return html`
    <${Page} title="Services" partial=${Boolean(own)} actions=${html`<${Filter} label="Filter services" />`} equivalent=${equivalent}>
      <${Loaded} query=${query}>${list}<//>
    <//>`;
}

/** @param {{params: Record<string, Bytes | undefined>}} props */
export const View = ({ params: { name, state, filter } }) =>
  (name ? html`<${Instances} key=${name} ...${{ name, state, filter }} />` : html`<${Services} ...${{ state, filter }} />`);
