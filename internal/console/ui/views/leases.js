import { html } from '../lib/preact.js';
import { call, get } from '../core/api.js';
import { field, show } from '../core/bytes.js';
import { concord, curl } from '../core/commands.js';
import { count, duration, number } from '../core/format.js';
import { useQuery } from '../core/query.js';
import { keyScope, may, prefixScope } from '../core/rights.js';
import { link } from '../core/route.js';
import { Command } from '../parts/copy.js';
import { Confirm, useDialog } from '../parts/dialog.js';
import { Page, Table } from '../parts/layout.js';
import { Empty, Loaded, toast } from '../parts/notices.js';

/** @typedef {{leases: Lease[], count: number, next?: string}} LeasePage */

/** @param {Lease} lease */
const namesOf = (lease) => lease.keys.map((item) => field(item, 'key'));

/** @param {Lease} lease */
const mayRevoke = (lease) =>
  (lease.key_count > lease.keys.length ? [prefixScope('')] : namesOf(lease).map(keyScope)).every((scope) => may('write', scope));

/** @param {{lease: Lease}} props */
const Keys = ({ lease }) => html`
  <div>
    ${namesOf(lease).map((key) => html`<p class="mono"><a href=${link('keys', { key })}>${show(key)}</a></p>`)}
    ${lease.key_count > lease.keys.length && html`<p class="muted">and ${number(lease.key_count - lease.keys.length)} more</p>`}
    ${lease.key_count === 0 && html`<span class="muted">No keys</span>`}
  </div>`;

/**
 * Polls a page of leases, because grants and renewals cause no events.
 * @param {Params} params @returns {import('../core/query.js').Query<LeasePage>}
 */
const useLeases = (params) => useQuery((signal) => get('leases', params, signal), [params], { every: 2000 });

/** @param {{chosen: Lease, params: Params, done: () => void, onClose: () => void}} props */
function Revoke({ chosen, params, done, onClose }) {
  // The revocation also deletes the keys that were attached after the click.
  const query = useLeases(params);
  const find = (/** @type {LeasePage | undefined} */ page) => page?.leases.find(({ id }) => id === chosen.id);
  const lease = find(query.data) ?? chosen;
  async function run() {
    const now = find(await get('leases', params));
    if (!now) throw new Error('the lease is no longer in this list; nothing was revoked');
    if (now.key_count !== lease.key_count || JSON.stringify(now.keys) !== JSON.stringify(lease.keys)) {
      query.reload();
      throw new Error('the keys of the lease have just changed; nothing was revoked. Check the new list.');
    }
    await call('DELETE', `leases/${lease.id}`);
    toast(`Revoked the lease ${lease.id}`);
    done();
  }
  const equivalent = { concord: concord('lease revoke', [lease.id]), curl: curl('DELETE', `leases/${lease.id}`) };
  return html`
    <${Confirm} title="Revoke the lease ${lease.id}" verb="Revoke lease" danger ...${{ run, onClose, equivalent }}>
      <p>This deletes ${count(lease.key_count, 'key')}. The client of the lease loses its locks and its registered services.</p>
      <${Keys} lease=${lease} />
    <//>`;
}

/** @param {{params: Record<string, Bytes | undefined>}} props */
export function View({ params: { after } }) {
  const params = { 'start-after': after };
  const query = useLeases(params);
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
    { name: 'Keys', cell: (lease) => html`<${Keys} lease=${lease} />` },
    {
      name: '',
      cell: (lease) => mayRevoke(lease) && html`
        <button class="small" aria-label="Revoke ${lease.id}" onClick=${() => open(Revoke, { chosen: lease, params, done: query.reload })}>
          Revoke
        </button>`,
    },
  ];
  /** @param {LeasePage} page */
  const list = (page) => (page.count === 0 ? html`
    <${Empty} icon="leases" title="No leases">
      <p>A lease deletes its keys unless a client renews it. Locks and services use leases.</p>
      <${Command} line=${concord('lease grant', ['10m'])} />
    <//>` : html`
    <div class="card">
      <${Table} columns=${columns} rows=${page.leases} id=${(/** @type {Lease} */ lease) => lease.id} />
      <p class="card-foot">
        <span class="grow">${count(page.count, 'lease')}</span>
        ${after && html`<a href=${link('leases')}>First page</a>`}
        ${page.next && html`<a href=${link('leases', { after: page.next })}>Next page</a>`}
      </p>
    </div>`);
  return html`
    <${Page} title="Leases" equivalent=${{ concord: concord('lease ls'), curl: curl('GET', 'leases', { params }) }}>
      <${Loaded} query=${query}>${list}<//>${dialog}
    <//>`;
}
