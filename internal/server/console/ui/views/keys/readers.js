// The programs that report on the keys of a folder.

import { html } from '../../lib/preact.js';
import { get } from '../../core/api.js';
import { showText } from '../../core/bytes.js';
import { count } from '../../core/format.js';
import { useQuery } from '../../core/query.js';
import { Card, Table } from '../../parts/layout.js';
import { Badge } from '../../parts/notices.js';

/**
 * @typedef {{id: string, name: string, caller?: string, instance?: string, revision: number,
 *   rejected?: number, reason?: string, prefixes?: string[], keys?: string[]}} Reader
 */

const listed = 50;

/** An instance of 'concord run' can wait until others have restarted. @param {Reader} reader */
const isWaiting = ({ rejected, reason }) => !rejected && reason === 'waiting for its turn';

/** @param {Reader} a @param {Reader} b */
const byUrgency = (a, b) => (b.rejected ?? 0) - (a.rejected ?? 0) || Number(isWaiting(b)) - Number(isWaiting(a));

/** @param {Reader} reader */
function stateOf(reader) {
  if (isWaiting(reader)) return html`<${Badge} tone="info">waiting for its turn<//>`;
  return reader.rejected ? html`<span><${Badge} tone="bad">rejected ${reader.rejected}<//> ${showText(reader.reason ?? '')}</span>` : '–';
}

/** @type {import('../../parts/layout.js').Column<Reader>[]} */
const columns = [
  { name: 'Name', cell: (r) => showText(r.name) },
  { name: 'Caller', cell: (r) => showText(r.caller ?? '–') },
  { name: 'Instance', cell: (r) => showText(r.instance ?? '–') },
  { name: 'Revision', kind: 'number', cell: (r) => r.revision },
  { name: 'Newer change', cell: stateOf },
];

/**
 * Shows rejections first, then waiting instances, and nothing without readers.
 * @param {{prefix: Bytes}} props
 */
export function Readers({ prefix }) {
  /** @type {Reader[]} */
  const all = useQuery((signal) => get('readers', { prefix }, signal), [prefix], { every: 3000, costly: true }).data?.readers ?? [];
  const rows = [...all].sort(byUrgency).slice(0, listed);
  return all.length > 0 && html`
    <${Card} title="Readers" note=${count(all.length, 'program')}>
      <${Table} ...${{ columns, rows }} id=${(/** @type {Reader} */ r) => `${r.caller}/${r.id}`} />
    <//>`;
}
