// Reviews and saves the values that were edited in the table, with one transaction.

import { html, useMemo } from '../../lib/preact.js';
import { statusOf } from '../../core/api.js';
import { show, toBytes } from '../../core/bytes.js';
import { curl } from '../../core/commands.js';
import { count } from '../../core/format.js';
import { useQuery } from '../../core/query.js';
import { looksSecret } from '../../core/secrets.js';
import { useStore } from '../../core/store.js';
import { Confirm, useDialog } from '../../parts/dialog.js';
import { Loaded, Notice, toast } from '../../parts/notices.js';
import { ChangeList, plannedChange } from '../history/changes.js';
import { useMessage } from '../history/message.js';
import { isSameEntry, isTemporaryEntry } from './data.js';
import { drafts, setDraft } from './drafts.js';
import { Affected, KeyWarning } from './effects.js';
import { useSchemas } from './schemas.js';
import { commit, outdatedPreview, putLike, readEntries, unchanged } from './transaction.js';

/** @typedef {{key: Bytes, value: Bytes, base: Entry | null, now: Entry | null}} Write */

/** @param {Map<Bytes, Draft>} all */
const editedInPlace = (all) => [...all].filter(([, draft]) => draft.inPlace).sort(([a], [b]) => (a < b ? -1 : 1));

/** @param {{write: Write}} props */
function Conflict({ write: { key, base, now } }) {
  const keep = html`<button type="button" class="small" onClick=${() => setDraft(key, undefined)}>Discard my value</button>`;
  const gone = isTemporaryEntry(base)
    ? 'has expired or was deleted. Saving creates a permanent key.'
    : 'was deleted. Saving creates it again.';
  return html`
    <${Notice} tone="warn" action=${keep}>
      <code>${show(key)}</code> ${now ? 'has changed since you began. Saving replaces the new value.' : gone}
    <//>`;
}

/** @param {{onClose: () => void}} props */
function Review({ onClose }) {
  const all = useStore(drafts);
  const edited = useMemo(() => editedInPlace(all), [all]);
  const keys = edited.map(([key]) => key);
  const query = useQuery((signal) => readEntries(keys, signal), keys);
  /** @type {Write[]} */
  const writes = useMemo(() => (query.data ?? [])
    .map((now, i) => ({ key: keys[i], value: toBytes(edited[i][1].text), base: edited[i][1].base, now }))
    .filter(({ value, now }) => now?.value !== value), [query.data, edited]); // also after a save whose response was lost
  const changes = useMemo(() => writes.map(({ key, value, now }) => plannedChange(key, now?.value, value)), [writes]);
  const conflicts = writes.filter(({ base, now }) => !isSameEntry(base, now));
  const schema = useSchemas(() => writes, writes.map(({ key }) => key));
  const { message, messageField } = useMessage();
  const transaction = () => ({
    if: writes.map(({ key, now }) => unchanged(key, now?.item)), then: writes.map(({ key, value, now }) => putLike(key, value, now)),
  });
  async function run() {
    try {
      toast(writes.length > 0 ? `Saved as revision ${await commit(transaction(), message)}` : 'The keys already have your values');
    } catch (error) {
      query.reload();
      throw statusOf(error) === 412 ? outdatedPreview() : error;
    }
    for (const [key, draft] of edited) {
      if (drafts.value.get(key) === draft) setDraft(key, undefined); // the user may have closed this dialog and continued
    }
  }
  const where = (/** @type {(write: Write) => unknown} */ test) => writes.filter(test).map(({ key }) => key);
  const preview = () => html`
    ${conflicts.map((write) => html`<${Conflict} key=${write.key} write=${write} />`)}
    ${writes.length === 0 && html`<p>Nothing is left to save.</p>`}
    <${KeyWarning} text="The new value is empty for" keys=${where(({ value }) => value.trim() === '')} />
    <${ChangeList} changes=${changes} planned />
    <${KeyWarning} text="The expiry remains for" keys=${where(({ now }) => isTemporaryEntry(now))} />
    <${Affected} keys=${keys} />`;
  const printable = writes.length > 0 && !writes.some(({ key, value }) => looksSecret(key, value));
  return html`
    <${Confirm} title="Save ${count(keys.length, 'value')}" verb=${conflicts.length > 0 ? 'Save anyway' : 'Save'} wide
      disabled=${!query.data || schema.rejected} equivalent=${printable && { curl: curl('POST', 'txn', { json: transaction(), message }) }}
      danger=${conflicts.length > 0} ...${{ run, onClose }}>
      ${schema.notice}<${Loaded} query=${query}>${preview}<//>${messageField}
    <//>`;
}

/** @param {{keys: Bytes[], onClose: () => void}} props */
const Discard = ({ keys, onClose }) => html`
  <${Confirm} title="Discard your changes" verb="Discard changes" danger onClose=${onClose}
    run=${async () => keys.forEach((key) => setDraft(key, undefined))}>
    <${KeyWarning} text="You lose the unsaved values of" keys=${keys} />
  <//>`;

/** The bar below the table. */
export function SaveValues() {
  const keys = editedInPlace(useStore(drafts)).map(([key]) => key);
  const [dialog, open] = useDialog();
  return html`
    ${keys.length > 0 && html`
      <div class="code-bar save-bar">
        <span class="grow" role="status">${count(keys.length, 'unsaved value')}</span>
        <button onClick=${() => open(Discard, { keys })}>Discard</button>
        <button class="primary" onClick=${() => open(Review)}>Review and save</button>
      </div>`}
    ${dialog}`;
}
