// The keys of a prefix with their values, and the actions on all of them.

import { html } from '../../lib/preact.js';
import { concord } from '../../core/commands.js';
import { useLive } from '../../core/live.js';
import { useAction, useQuery } from '../../core/query.js';
import { mayChange, mayChangeSomething, prefixScope } from '../../core/rights.js';
import { link } from '../../core/route.js';
import { Commands } from '../../parts/copy.js';
import { useDialog } from '../../parts/dialog.js';
import { showsInternal } from '../../parts/filter.js';
import { Empty, Loaded, Problem } from '../../parts/notices.js';
import { Undo } from '../history/undo.js';
import { CopyKeys } from './copy.js';
import { nameOf, read, reservedPrefix } from './data.js';
import { DeletePrefix } from './delete.js';
import { exportKeys } from './export.js';
import { Heading } from './heading.js';
import { InternalKeys } from './internal.js';
import { parentOf } from './links.js';
import { readPage } from './page.js';
import { Readers } from './readers.js';
import { KeyTable, Pages } from './table.js';

/** @typedef {{prefix: Bytes, rev: string | undefined, after: Bytes | undefined}} Props */

/**
 * Omits internal keys, unless the user asks for them or has opened a folder that has no others.
 * @param {Props} props @param {AbortSignal} signal
 */
async function readFolder({ prefix, rev, after }, signal) {
  const params = { prefix, rev, 'start-after': after };
  const hides = !showsInternal();
  const list = await readPage({ ...params, 'hide-internal': hides }, signal);
  if (!prefix || !list.hidden || list.keys.length > 0) return { ...list, hides };
  const earlier = after ? (await read({ prefix, rev, limit: 1, 'keys-only': true, 'hide-internal': true }, signal)).keys : [];
  return earlier.length > 0 ? { ...list, hides } : { ...await readPage(params, signal), hides: false };
}

/** @param {Props & {hidden: number | undefined}} props */
function NoKeys({ prefix, rev, after, hidden }) {
  if (after) return html`<${Empty} icon="keys" title="No more keys" />`;
  return html`
    <${Empty} icon="keys" title=${prefix ? 'No keys have this prefix' : `No keys${hidden ? ' of your own' : ''}`}>
      ${!rev && mayChange(prefixScope(prefix)) && html`
        <p>Choose <strong>New key</strong>, or run a command. The key appears here at once.</p>
        <${Commands} concord=${concord('put', [`${prefix || 'app/'}greeting`, 'hello'])} />`}
    <//>`;
}

/** @param {Props} props */
export function Folder(props) {
  const { prefix, rev, after = '' } = props;
  const query = useQuery((signal) => readFolder(props, signal), [prefix, rev, after, showsInternal()], { costly: true });
  const [dialog, open] = useDialog();
  const exporting = useAction('Export');
  const { keys = [], more, hidden, hides = true } = query.data ?? {};
  const last = more ? nameOf(keys.at(-1) ?? {}) : undefined;
  useLive(query, (key) => key.startsWith(prefix) && key > after && (!last || key <= last));
  const table = () => html`
    ${keys.length === 0 ? html`<${NoKeys} ...${props} hidden=${hidden} />` : html`
      <${KeyTable} items=${keys} start=${parentOf(prefix).length} past=${Boolean(rev)} />`}
    <${Pages} next=${last} />`;
  const scope = prefixScope(prefix);
  const filled = keys.length > 0;
  const changes = prefix !== '' && mayChange(scope);
  const copies = filled && !rev && prefix.endsWith('/') && !prefix.startsWith(reservedPrefix);
  const copyButton = (/** @type {string} */ mode) => html`<button onClick=${() => open(CopyKeys, { scope, mode })}>${mode}</button>`;
  return html`
    <${Heading} name=${prefix}>
      ${prefix && html`<a class="button" href=${link('history', { prefix })}>History</a>`}
      ${copies && [copyButton('Compare'), mayChangeSomething() && copyButton('Copy'), changes && copyButton('Rename')]}
      ${filled && html`
        <button aria-busy=${exporting.busy} onClick=${() => exporting.run(() => exportKeys(prefix, rev, hides))}>Export</button>`}
      ${changes && rev && html`<button onClick=${() => open(Undo, { scope, rev: Number(rev) })}>Restore this state</button>`}
      ${changes && !rev && filled && html`
        <button class="risky" onClick=${() => open(DeletePrefix, { prefix, hides })}>Delete prefix</button>`}
    <//>
    <div class="detail-body" tabindex="0">
      <${Problem} error=${exporting.error} /><${InternalKeys} hidden=${hidden} more=${more || Boolean(after)} />
      <${Loaded} query=${query}>${table}<//>
      ${prefix && !rev && html`<${Readers} prefix=${prefix} />`}
    </div>
    ${dialog}`;
}
