import { html } from '../lib/preact.js';
import { call, get } from '../core/api.js';
import { field, show, showText } from '../core/bytes.js';
import { concord, curl } from '../core/commands.js';
import { count, duration, number } from '../core/format.js';
import { useQuery } from '../core/query.js';
import { keyScope, may, prefixScope } from '../core/rights.js';
import { link } from '../core/route.js';
import { Commands } from '../parts/copy.js';
import { Confirm, useDialog } from '../parts/dialog.js';
import { Filter, InternalSwitch, showsInternal } from '../parts/filter.js';
import { Page, Table } from '../parts/layout.js';
import { Empty, Loaded, toast } from '../parts/notices.js';
import { useMessage } from './history/message.js';

/** @typedef {{leases: Lease[], count: number, next?: string}} LeasePage */
/** @typedef {Lease & {page: Params}} Listed A lease with the parameters of its page. */

const wantedLeases = 100;
const maxPages = 10;
const keysPerRow = 3;
/** Grants and renewals cause no events. */
const polling = { every: 2000, costly: true };

/** @param {Lease} lease */
const namesOf = (lease) => lease.keys.map((item) => field(item, 'key'));

/** @param {Lease} lease */
const mayRevoke = (lease) =>
  (lease.key_count > lease.keys.length ? [prefixScope('')] : namesOf(lease).map(keyScope)).every((scope) => may('write', scope));

/** @param {{lease: Lease, limit?: number}} props */
const Keys = ({ lease, limit = lease.keys.length }) => html`
  <div>
    ${namesOf(lease).slice(0, limit).map((key) => html`<p class="mono"><a href=${link('keys', { key })}>${show(key)}</a></p>`)}
    ${lease.key_count > limit && html`<p class="muted">and ${number(lease.key_count - limit)} more</p>`}
    ${lease.key_count === 0 && html`<span class="muted">No keys</span>`}
  </div>`;

/**
 * Reads pages until enough leases remain to be shown.
 * @param {Params} params
 * @param {boolean} internal
 * @param {AbortSignal} signal
 */
async function readLeases(params, internal, signal) {
  /** @type {Listed[]} */
  const leases = [];
  for (let pages = 1, hidden = 0; ; pages++) {
    /** @type {LeasePage} */
    const page = await get('leases', params, signal);
    const shown = page.leases.filter((lease) => internal || !lease.internal);
    leases.push(...shown.map((lease) => ({ ...lease, page: params })));
    hidden += page.leases.length - shown.length;
    if (!page.next || leases.length >= wantedLeases || pages === maxPages) return { ...page, leases, hidden };
    params = { ...params, 'start-after': page.next };
  }
}

/** @param {{chosen: Listed, done: () => void, onClose: () => void}} props */
function Revoke({ chosen, done, onClose }) {
  // The revocation also deletes the keys that were attached after the click.
  const query = useQuery((signal) => get('leases', chosen.page, signal), [], polling);
  const find = (/** @type {LeasePage | undefined} */ page) => page?.leases.find(({ id }) => id === chosen.id);
  const lease = find(query.data) ?? chosen;
  const { message, messageField } = useMessage();
  async function run() {
    const now = find(await get('leases', chosen.page));
    if (!now) throw new Error('the lease is no longer in this list; nothing was revoked');
    if (now.key_count !== lease.key_count || JSON.stringify(now.keys) !== JSON.stringify(lease.keys)) {
      query.reload();
      throw new Error('the keys of the lease have just changed; nothing was revoked. Check the new list.');
    }
    await call('DELETE', `leases/${lease.id}`, { message });
    toast(`Revoked the lease ${lease.id}`);
    done();
  }
  const equivalent = { concord: concord('lease revoke', [lease.id], { message }), curl: curl('DELETE', `leases/${lease.id}`, { message }) };
  return html`
    <${Confirm} title="Revoke the lease ${lease.id}" verb="Revoke lease" danger ...${{ run, onClose, equivalent }}>
      <p>This deletes ${count(lease.key_count, 'key')}. The client of the lease loses its locks and its registered services.</p>
      <${Keys} lease=${lease} />${messageField}
    <//>`;
}

/** @param {{params: Record<string, Bytes | undefined>}} props */
export function View({ params: { after, filter, internal } }) {
  const params = { 'start-after': after, contains: filter };
  const query = useQuery((signal) => readLeases(params, showsInternal(), signal), [params, internal], polling);
  const [dialog, open] = useDialog();
  /** @type {import('../parts/layout.js').Column<Lease>[]} */
  const columns = [
    { name: 'ID', kind: 'mono tight', cell: (lease) => lease.id },
    { name: 'TTL', kind: 'number', cell: (lease) => duration(lease.ttl_ms) },
    {
      name: 'Remaining', kind: 'tight',
      cell: ({ left_ms: left, ttl_ms: ttl }) => html`
        <span><progress aria-hidden="true" max=${ttl} value=${left} /> ${duration(left)}</span>`,
    },
    { name: 'Created by', cell: (lease) => showText(lease.creator ?? '–') },
    { name: 'Keys', cell: (lease) => html`<${Keys} lease=${lease} limit=${keysPerRow} />` },
    {
      name: '',
      cell: (lease) => mayRevoke(lease) && html`
        <button class="small risky" aria-label="Revoke ${lease.id}" onClick=${() => open(Revoke, { chosen: lease, done: query.reload })}>
          Revoke
        </button>`,
    },
  ];
  /** @param {Awaited<ReturnType<typeof readLeases>>} page */
  const list = (page) => (page.count === 0 ? html`
    <${Empty} icon="leases" title="No leases">
      <p>A lease deletes its keys unless a client renews it. Locks and services use leases.</p>
      <${Commands} concord=${concord('lease grant', ['10m'])} />
    <//>` : html`
    <div class="card">
      <${Table} columns=${columns} rows=${page.leases} id=${(/** @type {Lease} */ lease) => lease.id} />
      <p class="card-foot">
        <span class="grow">
          ${page.leases.length < page.count && `${number(page.leases.length)} of `}${count(page.count, 'lease')}.
          ${page.hidden > 0 && ` Hidden: ${count(page.hidden, 'internal lease')} of health checks, services and queues.`}
          ${filter && (after || page.next ? ' Other pages can have further matches.' : ' The filter hides the others.')}
        </span>
        ${after && html`<a href=${link('leases', { filter, internal })}>First page</a>`}
        ${page.next && html`<a href=${link('leases', { after: page.next, filter, internal })}>Next page</a>`}
      </p>
    </div>`);
  const actions = html`<${InternalSwitch} label="Internal leases" /><${Filter} label="Filter by key or ID" />`;
  return html`
    <${Page} title="Leases" actions=${actions} equivalent=${{ concord: concord('lease ls'), curl: curl('GET', 'leases', { params }) }}>
      <${Loaded} query=${query}>${list}<//>${dialog}
    <//>`;
}
