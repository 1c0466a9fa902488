// The table of the keys of a folder or of a search.

import { html, useMemo } from '../../lib/preact.js';
import { show } from '../../core/bytes.js';
import { duration, size } from '../../core/format.js';
import { link, route } from '../../core/route.js';
import { status } from '../../core/session.js';
import { useStore } from '../../core/store.js';
import { Table } from '../../parts/layout.js';
import { Badge, None, Since } from '../../parts/notices.js';
import { AuthorName, messageOf } from '../history/changes.js';
import { useAuthors } from './authors.js';
import { ValueCell } from './cell.js';
import { nameOf } from './data.js';
import { keysLink } from './links.js';

/** The address of the previous page, by that of each page that the user has turned to. */
const previousPages = new Map();

/** @param {{next: Bytes | undefined}} props next is the last key, if more follow. */
export function Pages({ next }) {
  const { params } = route.value;
  const pageLink = (/** @type {Bytes | undefined} */ after) => link('keys', { ...params, after });
  const current = pageLink(params.after);
  const previous = params.after && previousPages.get(current);
  return (params.after || next) && html`
    <nav class="card-foot" aria-label="Pages">
      <span class="grow">This page has only a part of the keys.</span>
      ${params.after && html`<a href=${pageLink(undefined)}>First page</a>`}
      ${previous && html`<a href=${previous}>Previous page</a>`}
      ${next && html`<a href=${pageLink(next)} onClick=${() => previousPages.set(pageLink(next), current)}>Next page</a>`}
    </nav>`;
}

/** @param {{record: HistoryRecord | null | undefined}} props */
function LastChange({ record }) {
  useStore(status); // advances the age
  if (!record) return record === null && html`<${None} />`;
  return html`
    <span class="cut small" title=${messageOf(record.author)}>
      <span class="muted"><${Since} time=${record.time} /></span> <${AuthorName} author=${record.author} />
    </span>`;
}

/** @param {{item: Item}} props The key has a lease or a TTL. */
function Lifetime({ item }) {
  const readAt = useMemo(Date.now, [item]);
  useStore(status); // advances the TTL
  return html` <${Badge}>${item.ttl_ms ? `TTL ${duration(item.ttl_ms + readAt - Date.now())}` : 'lease'}<//>`;
}

/**
 * @param {{items: Item[], start?: number, past: boolean}} props The names omit their first start
 *   bytes.
 */
export function KeyTable({ items, start = 0, past }) {
  const records = useAuthors(items);
  /** @type {import('../../parts/layout.js').Column<Item>[]} */
  const columns = [
    {
      name: 'Key',
      cell: (item) => html`
        <span>
          <a class="mono" href=${keysLink({ key: nameOf(item) })}>${show(nameOf(item).slice(start) || nameOf(item))}</a>
          ${!past && (item.lease || item.ttl_ms) && html`<${Lifetime} item=${item} />`}
        </span>`,
    },
    { name: 'Value', kind: 'mono', cell: (item) => html`<${ValueCell} ...${{ item, past }} />` },
    { name: 'Size', kind: 'number', cell: (item) => size(item.value_bytes) },
  ];
  if (records) {
    columns.push({ name: 'Changed', kind: 'changed', cell: (item) => html`<${LastChange} record=${records.get(item.mod_revision)} />` });
  }
  return html`<${Table} kind="preview" columns=${columns} rows=${items} id=${nameOf} />`;
}
