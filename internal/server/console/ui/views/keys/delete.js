import { html } from '../../lib/preact.js';
import { call, statusOf } from '../../core/api.js';
import { show } from '../../core/bytes.js';
import { concord, curl } from '../../core/commands.js';
import { count } from '../../core/format.js';
import { announce } from '../../core/live.js';
import { useQuery } from '../../core/query.js';
import { Confirm } from '../../parts/dialog.js';
import { Loaded, Notice, toast } from '../../parts/notices.js';
import { changeKey, conditionOf, isLevel, nameOf, read, reservedPrefix } from './data.js';
import { useSchemas } from './schemas.js';

const listedItems = 8;

/** @param {{name: Bytes, prefix?: boolean}} props */
const ReservedWarning = ({ name, prefix }) => (name.startsWith(reservedPrefix) || (prefix && reservedPrefix.startsWith(name))) && html`
  <${Notice} tone="warn">Concord stores its own data here, such as the instances of services.<//>`;

/** @param {{name: Bytes, entry: Entry, onClose: () => void}} props */
export function DeleteKey({ name: key, entry, onClose }) {
  const schema = useSchemas(() => [{ key }], []);
  async function run() {
    try {
      await changeKey('DELETE', key, entry);
    } catch (error) {
      throw statusOf(error) === 412 ? new Error('another client has just changed the key; nothing was deleted') : error;
    }
    toast(`Deleted ${show(key)}`);
  }
  const equivalent = {
    concord: concord('del', [key], { 'if-rev': entry.item.mod_revision }),
    curl: curl('DELETE', 'keys', { params: { key }, header: conditionOf(entry).join(': ') }),
  };
  return html`
    <${Confirm} title="Delete a key" verb="Delete key" danger disabled=${schema.rejected} ...${{ run, onClose, equivalent }}>
      <p>This deletes <code>${show(key)}</code>.</p><${ReservedWarning} name=${key} />${schema.notice}
    <//>`;
}

/** @param {{prefix: Bytes, onClose: () => void}} props */
export function DeletePrefix({ prefix, onClose }) {
  const query = useQuery((signal) => read({ prefix, delimiter: '/', 'keys-only': true, limit: 10_000 }, signal), [prefix]);
  const params = { prefix, 'listed-at': query.data?.revision };
  async function run() {
    try {
      toast(`Deleted ${count((await call('DELETE', 'keys', { params })).deleted, 'key')}`);
    } catch (error) {
      query.reload();
      throw statusOf(error) !== 412 ? error : new Error('another client has created a key since the preview; nothing was deleted. ' +
        'Check the new preview. The concord command also deletes new keys.');
    } finally {
      announce();
    }
  }
  /** @param {KeyList} list */
  const summary = ({ keys, more }) => html`
    <p>
      This deletes all keys that start with <code>${show(prefix)}</code>. At present, these are ${more && 'more than '}
      <strong>${count(keys.reduce((sum, item) => sum + (item.count ?? 1), 0), 'key')}</strong>.
    </p>
    <ul class="names">
      ${keys.slice(0, listedItems).map((item) => html`
        <li>${show(nameOf(item))}${isLevel(item) && html` <span class="muted">${count(item.count ?? 0, 'key')}</span>`}</li>`)}
      ${keys.length > listedItems && html`<li>…</li>`}
    </ul>`;
  const equivalent = { concord: concord('del', [prefix], { prefix: true }), curl: curl('DELETE', 'keys', { params }) };
  return html`
    <${Confirm} title="Delete a prefix" verb="Delete keys" danger disabled=${!query.data} ...${{ run, onClose, equivalent }}>
      <${Loaded} query=${query}>${summary}<//><${ReservedWarning} name=${prefix} prefix />
    <//>`;
}
