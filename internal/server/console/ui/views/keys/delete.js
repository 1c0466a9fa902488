import { html, useState } from '../../lib/preact.js';
import { call, statusOf } from '../../core/api.js';
import { show, toField } from '../../core/bytes.js';
import { concord, curl } from '../../core/commands.js';
import { count } from '../../core/format.js';
import { announce } from '../../core/live.js';
import { useQuery } from '../../core/query.js';
import { Confirm } from '../../parts/dialog.js';
import { Loaded, Notice, toast } from '../../parts/notices.js';
import { useMessage } from '../history/message.js';
import { changeKey, conditionOf, explainConflict, isLevel, nameOf, read, readEntry, reservedPrefix } from './data.js';
import { Affected, KeyWarning, OwnerWarning } from './effects.js';
import { useSchemas } from './schemas.js';
import { commit, outdatedPreview, readLimits, unchanged } from './transaction.js';

/** @typedef {Awaited<ReturnType<typeof readContent>>} Content */

const listedItems = 8;
const maxKeys = 10_000;

/** @param {{name: Bytes, entry: Entry, onClose: () => void}} props */
export function DeleteKey({ name: key, entry, onClose }) {
  const schema = useSchemas(() => [{ key }], []);
  const { message, messageField } = useMessage();
  async function run() {
    try {
      await changeKey('DELETE', key, entry, { message });
    } catch (error) {
      const isGone = statusOf(error) === 412 && !await readEntry(key); // also after a deletion whose response was lost
      return isGone ? toast(`${show(key)} no longer exists`) : explainConflict(error);
    }
    return toast(`Deleted ${show(key)}`);
  }
  const equivalent = {
    concord: concord('del', [key], { 'if-rev': entry.item.mod_revision, message }),
    curl: curl('DELETE', 'keys', { params: { key }, header: conditionOf(entry).join(': '), message }),
  };
  return html`
    <${Confirm} title="Delete a key" verb="Delete key" danger disabled=${schema.rejected} ...${{ run, onClose, equivalent }}>
      <p>This deletes <code>${show(key)}</code>.</p>
      <${OwnerWarning} item=${entry.item} /><${Affected} keys=${[key]} />${schema.notice}${messageField}
    <//>`;
}

/**
 * Returns the next level of all keys, and the first keys that are not internal.
 * @param {Bytes} prefix @param {AbortSignal} signal
 */
async function readContent(prefix, signal) {
  const levels = await read({ prefix, delimiter: '/', 'keys-only': true, limit: maxKeys }, signal);
  const limit = Math.min(maxKeys, (await readLimits(signal)).ops);
  const own = await read({ prefix, 'hide-internal': true, 'keys-only': true, limit, rev: levels.revision }, signal);
  return { levels, own };
}

/** @param {{list: KeyList, children: Children}} props */
const Summary = ({ list: { keys, more }, children }) => html`
  <p>
    ${children} At present, these are ${more && 'more than '}
    <strong>${count(keys.reduce((sum, item) => sum + (item.count ?? 1), 0), 'key')}</strong>.
  </p>
  <ul class="names">
    ${keys.slice(0, listedItems).map((item) => html`
      <li>${show(nameOf(item))}${isLevel(item) && html` <span class="muted">${count(item.count ?? 0, 'key')}</span>`}</li>`)}
    ${keys.length > listedItems && html`<li>…</li>`}
  </ul>`;

/**
 * Deletes single keys, so that the internal keys between them remain.
 * @param {Item[]} items
 * @param {Bytes | undefined} message
 */
async function deleteListed(items, message) {
  const conditions = items.map((item) => unchanged(nameOf(item), item));
  await commit({ if: conditions, then: items.map((item) => toField('delete', nameOf(item))) }, message);
  return items.length;
}

/**
 * @param {{prefix: Bytes, hides: boolean, onClose: () => void}} props hides means that the page
 *   omits internal keys.
 */
export function DeletePrefix({ prefix, hides, onClose }) {
  const query = useQuery((signal) => readContent(prefix, signal), [prefix]);
  const [withInternal, setWithInternal] = useState(!hides);
  const { message, messageField } = useMessage();
  const { keys = [], hidden = 0, more } = query.data?.own ?? {};
  const sparesInternal = hidden > 0 && !withInternal;
  const params = { prefix, 'listed-at': query.data?.levels.revision };
  async function run() {
    try {
      const deleted = sparesInternal ? await deleteListed(keys, message) : (await call('DELETE', 'keys', { params, message })).deleted;
      toast(`Deleted ${count(deleted, 'key')}`);
    } catch (error) {
      query.reload();
      throw statusOf(error) === 412 ? outdatedPreview() : error;
    } finally {
      announce();
    }
  }
  const internal = `${more ? 'at least ' : ''}${count(hidden, 'internal key')} of locks, queues and services`;
  const warning = (/** @type {string} */ text) => html`<${Notice} tone="warn">${text}<//>`;
  /** @param {Content} content */
  const preview = ({ levels, own }) => html`
    <${Summary} list=${sparesInternal ? own : levels}>
      This deletes all keys that start with <code>${show(prefix)}</code>${sparesInternal && ', except for internal ones'}.
    <//>
    ${hidden > 0 && hides && html`
      <label class="check">
        <input type="checkbox" checked=${withInternal} onChange=${() => setWithInternal(!withInternal)} />Also delete ${internal}
      </label>`}
    ${hidden > 0 && withInternal && warning('Clients lose their locks, and waiting jobs never run.')}
    ${more && hidden === 0 && warning('The folder is too large to check. If it contains locks or jobs, they are deleted too.')}
    ${more && sparesInternal &&
      warning(`One transaction holds ${count(keys.length, 'key')}. Delete smaller folders, or also the internal keys.`)}
    <${KeyWarning} text="A running program holds the lease of" keys=${keys.filter((item) => item.lease).map(nameOf)} />`;
  const isReserved = prefix.startsWith(reservedPrefix) || reservedPrefix.startsWith(prefix);
  // No command spares the internal keys.
  const equivalent = !sparesInternal && {
    concord: concord('del', [prefix], { prefix: true, message }), curl: curl('DELETE', 'keys', { params, message }),
  };
  const impossible = sparesInternal && (more || keys.length === 0);
  return html`
    <${Confirm} title="Delete a prefix" verb="Delete keys" danger disabled=${!query.data || impossible} ...${{ run, onClose, equivalent }}>
      <${Loaded} query=${query}>${preview}<//>
      ${isReserved && warning('Concord stores its own data here, such as the instances of services.')}
      <${Affected} prefix=${prefix} />${messageField}
    <//>`;
}
