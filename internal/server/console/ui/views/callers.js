import { html, useState } from '../lib/preact.js';
import { call, get } from '../core/api.js';
import { showText, toBytes } from '../core/bytes.js';
import { concord, curl } from '../core/commands.js';
import { number, short } from '../core/format.js';
import { useQuery } from '../core/query.js';
import { managesAuth } from '../core/rights.js';
import { Confirm, Field, useDialog } from '../parts/dialog.js';
import { Filter, FilteredTable, passesFilter } from '../parts/filter.js';
import { Page } from '../parts/layout.js';
import { Badge, Loaded, Notice, toast } from '../parts/notices.js';

/** @typedef {{caller: Caller, done: () => void, onClose: () => void}} DialogProps */

const limitFields = /** @type {const} */ ([
  ['rate', 'Requests per second', 'on each member'], ['watches', 'Watches', 'on each member'], ['leases', 'Leases', 'in the cluster'],
]);

/** @param {Caller} caller */
const nameOf = (caller) => showText(caller.name);

/**
 * Returns the properties of a dialog that changes a token.
 * @param {DialogProps} props @param {string} command @param {object} json @param {Params} [flags]
 */
function changing({ caller, done, onClose }, command, json, flags) {
  const path = `auth/tokens/${encodeURIComponent(caller.name)}`;
  async function run() {
    await call('PATCH', path, { json });
    toast(`Changed ${nameOf(caller)}`);
    done();
  }
  return { run, onClose, equivalent: { concord: concord(command, [toBytes(caller.name)], flags), curl: curl('PATCH', path, { json }) } };
}

/**
 * Sends only the edited limits, so that it keeps the changes of other administrators.
 * @param {DialogProps} props
 */
function Limits(props) {
  const [edited, setEdited] = useState(/** @type {Record<string, string>} */ ({}));
  const json = Object.fromEntries(Object.entries(edited).map(([name, text]) => [name, Number(text)]));
  return html`
    <${Confirm} title="Limits of ${nameOf(props.caller)}" verb="Save limits" disabled=${Object.keys(json).length === 0}
      ...${changing(props, 'token set', json, json)}>
      <p>An empty field means that the token has no limit of its own. Existing watches and leases remain.</p>
      ${limitFields.map(([name, label, hint]) => html`
        <${Field} label=${label} hint=${hint} inputmode="numeric" value=${edited[name] ?? String(props.caller.limits?.[name] || '')}
          problem=${/^([1-9]\d{0,8})?$/.test(edited[name] ?? '') ? '' : 'Write a positive whole number with up to 9 digits.'}
          onValue=${(/** @type {string} */ text) => setEdited((old) => ({ ...old, [name]: text }))} />`)}
    <//>`;
}

/** @param {DialogProps} props */
const Suspend = (props) => html`
  <${Confirm} title="Suspend ${nameOf(props.caller)}" verb="Suspend token" danger
    ...${changing(props, 'token suspend', { suspended: true })}>
    <p>All requests with this token fail until you resume it. Its locks and registered services expire.</p>
  <//>`;

/** @param {DialogProps} props */
const Resume = (props) => html`
  <${Confirm} title="Resume ${nameOf(props.caller)}" verb="Resume token" ...${changing(props, 'token resume', { suspended: false })}>
    <p>The members accept requests with this token again.</p>
  <//>`;

/** @param {Caller} caller */
const limitsOf = ({ limits }) => html`
  <span>
    ${limits?.suspended && html`<${Badge} tone="warn">Suspended<//> `}
    ${limits ? limitFields.filter(([name]) => limits[name]).map(([name]) => `${name} ${number(limits[name])}`).join(', ') : '–'}
  </span>`;

export function View() {
  const query = useQuery((signal) => get('cluster/callers', {}, signal), [], { every: 2000 });
  const [dialog, open] = useDialog();
  /** @param {Caller} caller @param {string} verb @param {typeof Limits} component */
  const button = (caller, verb, component) => html`
    <button class="small ${component === Suspend ? 'risky' : ''}" aria-label="${verb} ${nameOf(caller)}"
      onClick=${() => open(component, { caller, done: query.reload })}>
      ${verb}
    </button>`;
  /** @type {import('../parts/layout.js').Column<Caller>[]} */
  const columns = [
    { name: 'Caller', cell: nameOf },
    { name: 'Requests/s', kind: 'number', cell: (caller) => short(caller.requests_per_s) },
    { name: 'Rejected/s', kind: 'number', cell: (caller) => short(caller.rejected_per_s) },
    { name: 'Rejected', kind: 'number', cell: (caller) => number(caller.rejected_total) },
    { name: 'Streams', kind: 'number', cell: (caller) => number(caller.streams) },
    { name: 'Watches', kind: 'number', cell: (caller) => number(caller.watches) },
    { name: 'Leases', kind: 'number', cell: (caller) => number(caller.leases) },
    { name: 'Limits', cell: limitsOf },
    {
      name: '',
      cell: (caller) => managesAuth() && caller.name.startsWith('token:') && html`
        ${button(caller, 'Limit', Limits)}${' '}
        ${caller.limits?.suspended ? button(caller, 'Resume', Resume) : button(caller, 'Suspend', Suspend)}`,
    },
  ];
  /** @param {{callers: Caller[], truncated: boolean, missing_members: string[]}} report */
  const list = ({ callers, truncated, missing_members: missing }) => html`
    ${missing.length > 0 && html`<${Notice} tone="warn">These members have not reported their callers: ${missing.join(', ')}.<//>`}
    ${truncated && html`<${Notice} tone="warn">The list contains only the ${number(callers.length)} busiest callers.<//>`}
    <div class="card">
      <${FilteredTable} noun="caller" total=${callers.length} columns=${columns} id=${nameOf}
        rows=${callers.filter((caller) => passesFilter(caller.name))} />
    </div>`;
  const equivalent = { concord: concord('top', [], { callers: true, once: true }), curl: curl('GET', 'cluster/callers') };
  return html`
    <${Page} title="Callers" actions=${html`<${Filter} label="Filter by name" />`} equivalent=${equivalent}>
      <${Loaded} query=${query}>${list}<//>${dialog}
    <//>`;
}
