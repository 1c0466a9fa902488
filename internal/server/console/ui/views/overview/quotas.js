import { html } from '../../lib/preact.js';
import { get } from '../../core/api.js';
import { showText, toBytes } from '../../core/bytes.js';
import { count, number, size } from '../../core/format.js';
import { useQuery } from '../../core/query.js';
import { link } from '../../core/route.js';
import { Card, Table } from '../../parts/layout.js';
import { Badge } from '../../parts/notices.js';

/**
 * @typedef {{prefix: string, bytes: number, keys: number, max_bytes: number, max_keys: number}}
 *   Quota
 */

const listed = 20;

/** @param {Quota} q */
const used = (q) => Math.max(q.max_bytes && q.bytes / q.max_bytes, q.max_keys && q.keys / q.max_keys);

/** @param {number} use @param {number} limit @param {(n: number) => string} format */
const share = (use, limit, format) => (limit ? `${format(use)} of ${format(limit)}` : format(use));

/** @type {import('../../parts/layout.js').Column<Quota>[]} */
const columns = [
  { name: 'Prefix', cell: (q) => html`<a href=${link('keys', { prefix: toBytes(q.prefix) })}>${showText(q.prefix)}</a>` },
  { name: 'Keys', kind: 'number', cell: (q) => share(q.keys, q.max_keys, number) },
  { name: 'Size', kind: 'number', cell: (q) => share(q.bytes, q.max_bytes, size) },
  {
    name: 'Used', kind: 'number',
    cell: (q) => html`<${Badge} tone=${used(q) < 0.8 ? 'plain' : 'warn'}>${Math.round(100 * used(q))} %<//>`,
  },
];

/** Shows the fullest quotas, and nothing in a cluster without quotas. */
export function Quotas() {
  /** @type {Quota[]} */
  const all = useQuery((signal) => get('cluster/quotas', {}, signal), [], { every: 5000, costly: true }).data?.quotas ?? [];
  const rows = [...all].sort((a, b) => used(b) - used(a)).slice(0, listed);
  return all.length > 0 && html`
    <${Card} title="Quotas" note=${all.length > listed && `the fullest ${listed} of ${count(all.length, 'quota')}`}>
      <${Table} ...${{ columns, rows }} id=${(/** @type {Quota} */ q) => q.prefix} />
    <//>`;
}
