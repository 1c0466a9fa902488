// The first keys of a prefix with their values.

import { html } from '../../lib/preact.js';
import { show } from '../../core/bytes.js';
import { concord } from '../../core/commands.js';
import { size } from '../../core/format.js';
import { useLive } from '../../core/live.js';
import { useAction, useQuery } from '../../core/query.js';
import { mayChange, prefixScope } from '../../core/rights.js';
import { link } from '../../core/route.js';
import { looksSecret } from '../../core/secrets.js';
import { Command } from '../../parts/copy.js';
import { useDialog } from '../../parts/dialog.js';
import { showsInternal } from '../../parts/filter.js';
import { Table } from '../../parts/layout.js';
import { Empty, Loaded, Problem } from '../../parts/notices.js';
import { Undo } from '../history/undo.js';
import { nameOf, read } from './data.js';
import { DeletePrefix } from './delete.js';
import { exportKeys } from './export.js';
import { Heading } from './heading.js';
import { InternalKeys } from './internal.js';
import { keysLink, parentOf } from './links.js';
import { Readers } from './readers.js';

const maxKeys = 50;
const maxPreviewBytes = 512 << 10;

/**
 * Reads only those values that are small enough together.
 * @param {Params} params
 * @param {AbortSignal} signal
 */
async function readPreview(params, signal) {
  const list = await read({ ...params, limit: maxKeys, 'keys-only': true, sizes: true }, signal);
  let [free, first] = [maxPreviewBytes, 0];
  for (let i = 0; i <= list.keys.length; i++) {
    const bytes = list.keys[i]?.value_bytes ?? Infinity;
    if (bytes <= free) {
      free -= bytes;
      continue;
    }
    const start = first > 0 && { 'start-after': nameOf(list.keys[first - 1]) };
    const run = { ...params, ...start, limit: i - first, sizes: true, rev: params.rev ?? list.revision };
    if (run.limit > 0) list.keys.splice(first, run.limit, ...(await read(run, signal)).keys);
    first = i + 1;
  }
  return list;
}

/**
 * Omits internal keys, unless the user asks for them or has opened a folder that has no others.
 * @param {Bytes} prefix @param {string | undefined} rev @param {AbortSignal} signal
 */
async function readFolder(prefix, rev, signal) {
  const list = await readPreview({ prefix, rev, 'hide-internal': !showsInternal() }, signal);
  return prefix && list.hidden && list.keys.length === 0 ? readPreview({ prefix, rev }, signal) : list;
}

/** @param {Item} item */
function previewOf(item) {
  const muted = (/** @type {string} */ text) => html`<span class="muted">${text}</span>`;
  if (looksSecret(nameOf(item), item.value)) return muted('hidden');
  if (item.value === undefined) return muted(item.value_base64 ? 'binary' : '…');
  return item.value === '' ? muted('empty') : item.value.slice(0, 300).replace(/\s+/g, ' ');
}

/** @param {{prefix: Bytes, rev: string | undefined}} props */
export function Folder({ prefix, rev }) {
  const query = useQuery((signal) => readFolder(prefix, rev, signal), [prefix, rev, showsInternal()], { costly: true });
  const [dialog, open] = useDialog();
  const exporting = useAction('Export');
  const last = query.data?.more && query.data.keys.at(-1);
  useLive(query, (key) => key.startsWith(prefix) && (!last || key <= nameOf(last)));
  const start = parentOf(prefix).length;
  /** @type {import('../../parts/layout.js').Column<Item>[]} */
  const columns = [
    {
      name: 'Key', kind: 'mono',
      cell: (item) => html`<a href=${keysLink({ key: nameOf(item) })}>${show(nameOf(item).slice(start) || nameOf(item))}</a>`,
    },
    { name: 'Value', kind: 'mono', cell: (item) => html`<span class="cut">${previewOf(item)}</span>` },
    { name: 'Size', kind: 'number', cell: (item) => size(item.value_bytes) },
    { name: 'Revision', kind: 'number', cell: (item) => item.mod_revision },
  ];
  /** @param {KeyList} list */
  const table = (list) => (list.keys.length === 0 ? html`
    <${Empty} icon="keys" title=${prefix ? 'No keys have this prefix' : `No keys${list.hidden ? ' of your own' : ''}`}>
      ${!rev && mayChange(prefixScope(prefix)) && html`
        <p>Choose <strong>New key</strong>, or run this command. The key appears here at once.</p>
        <${Command} line=${concord('put', [`${prefix || 'app/'}greeting`, 'hello'])} />`}
    <//>` : html`
    <${Table} kind="preview" columns=${columns} rows=${list.keys} id=${nameOf} />
    ${list.more && html`<p class="card-foot">These are the first keys. The tree and the search find all others.</p>`}`);
  const filled = Boolean(query.data?.keys.length);
  const changes = prefix !== '' && mayChange(prefixScope(prefix));
  return html`
    <${Heading} name=${prefix}>
      ${prefix && html`<a class="button" href=${link('history', { prefix })}>History</a>`}
      ${filled && html`<button aria-busy=${exporting.busy} onClick=${() => exporting.run(() => exportKeys(prefix, rev))}>Export</button>`}
      ${changes && rev && html`
        <button onClick=${() => open(Undo, { scope: prefixScope(prefix), rev: Number(rev) })}>Restore this state</button>`}
      ${changes && !rev && filled && html`<button onClick=${() => open(DeletePrefix, { prefix })}>Delete prefix</button>`}
    <//>
    <div class="detail-body" tabindex="0">
      <${Problem} error=${exporting.error} /><${InternalKeys} hidden=${query.data?.hidden} more=${query.data?.more} />
      <${Loaded} query=${query}>${table}<//>
      ${prefix && !rev && html`<${Readers} prefix=${prefix} />`}
    </div>
    ${dialog}`;
}
