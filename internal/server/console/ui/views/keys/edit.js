// The editor for the value of an existing key.

import { html, useLayoutEffect, useMemo, useState } from '../../lib/preact.js';
import { clusterID, statusOf } from '../../core/api.js';
import { show, toArray, toBytes } from '../../core/bytes.js';
import { count } from '../../core/format.js';
import { useAction, useQuery } from '../../core/query.js';
import { go } from '../../core/route.js';
import { useStore } from '../../core/store.js';
import { Code, Diff } from '../../editor/lazy.js';
import { check, formatOf } from '../../editor/syntax.js';
import { editable, lineEndsOf, plain } from '../../editor/values.js';
import { Confirm, useDialog } from '../../parts/dialog.js';
import { Notice, Problem, State, toast } from '../../parts/notices.js';
import { useMessage } from '../history/message.js';
import { changeKey, isTemporaryEntry, readEntry } from './data.js';
import { drafts, editorText, oneLineForm, setDraft, storedText } from './drafts.js';
import { describe, formatNames, IndentButton, putCommands, useProblem, Validity } from './editparts.js';
import { Affected, OwnerWarning } from './effects.js';
import { keysLink } from './links.js';
import { useSchemas } from './schemas.js';

const expiredText = 'The key has expired or was deleted. Saving creates a permanent key, without its TTL or lease.';

/** @param {Entry | null | undefined} entry */
const textOf = (entry) => editable(entry?.value)?.stored ?? '';

/**
 * Bases the draft on the current value, and takes over the changes of the other client.
 * @param {Bytes} name
 */
async function mergeDraft(name) {
  const [theirs, { merge }] = await Promise.all([readEntry(name), import('../../editor/code.js')]);
  const draft = drafts.value.get(name);
  if (!draft) return;
  if (editable(theirs?.value)?.stored === storedText(draft)) { // also after a save whose response was lost
    setDraft(name, undefined);
    toast('The key already has your text');
    return;
  }
  const isText = Boolean(editable(theirs?.value));
  const merged = isText ? merge(editorText(name, draft.base), draft.text, editorText(name, theirs)) : { text: draft.text, conflicts: 1 };
  const form = isText ? oneLineForm(name, theirs?.value) : draft.form;
  const expired = !theirs && (draft.expired || isTemporaryEntry(draft.base));
  // The overlaps of an earlier merge can still be unresolved.
  const conflicts = Math.max(merged.conflicts, draft.conflicts ?? 0);
  setDraft(name, { ...draft, base: theirs, text: merged.text, conflicts, form, expired, inPlace: false });
}

/**
 * @param {{name: Bytes, draft: Draft, format: Format, onSaved: (entry: Entry) => void, onClose: ()
 *   => void}} props
 */
function Review({ name, draft, format, onSaved, onClose }) {
  const { base } = draft;
  const text = useMemo(() => storedText(draft), [draft]);
  const keepMessage = (/** @type {string} */ typed) => setDraft(name, { ...drafts.value.get(name) ?? draft, message: typed });
  const { message, messageField } = useMessage(draft.message, keepMessage);
  const shown = plain(text);
  const old = plain(textOf(base));
  const [before, after] = old === shown ? [textOf(base), text] : [old, shown]; // shows each CR if only line ends differ
  const problem = useQuery(() => check(format, shown), []).data;
  const schema = useSchemas(() => [{ key: name, value: toBytes(text) }], []);
  async function run() {
    const value = toBytes(text);
    let revision;
    try {
      revision = await changeKey('PUT', name, base, { body: toArray(value), message });
    } catch (error) {
      if (statusOf(error) !== 412) throw error;
      return mergeDraft(name);
    }
    const item = { ...base?.item, mod_revision: revision, version: (base?.item.version ?? 0) + 1 };
    const saved = { item, value, size: value.length, readAt: base?.readAt ?? Date.now(), cluster: clusterID.value };
    const newer = drafts.value.get(name)?.text ?? draft.text; // the user may have closed this dialog and continued
    onSaved(saved);
    setDraft(name, newer === draft.text ? undefined : { base: saved, text: newer, form: oneLineForm(name, value) });
    return toast(`Saved as revision ${revision}`);
  }
  return html`
    <${Confirm} title="Save ${show(name)}" verb=${problem ? 'Save anyway' : 'Save'} danger=${Boolean(problem)} wide
      equivalent=${putCommands(name, base, { message })} disabled=${schema.rejected} ...${{ run, onClose }}>
      ${schema.notice}
      ${problem && html`<${Notice} tone="warn">The text is not valid ${formatNames[format]}. ${describe(problem, shown)}<//>`}
      ${draft.expired && html`<${Notice} tone="warn">${expiredText}<//>`}
      ${shown === '' && html`<${Notice} tone="warn">The new value is empty.<//>`}
      <${Diff} ...${{ before, after, format }} />
      <${OwnerWarning} item=${base?.item} /><${Affected} keys=${[name]} />${messageField}
    <//>`;
}

/** @param {{name: Bytes, onClose: () => void}} props */
const Discard = ({ name, onClose }) => html`
  <${Confirm} title="Discard your changes" verb="Discard changes" danger onClose=${onClose} run=${async () => setDraft(name, undefined)}>
    <p>The unsaved text of <code>${show(name)}</code> is lost.</p>
  <//>`;

/** @param {{name: Bytes, draft: Draft, entry: Entry | null | undefined}} props */
function Conflict({ name, draft: { base, conflicts, expired }, entry }) {
  const merging = useAction('Merge');
  const newer = entry && (entry.cluster !== base?.cluster || (entry.item.mod_revision ?? 0) > (base.item.mod_revision ?? 0));
  const isGone = entry === null && base !== null;
  if (newer || isGone) {
    return html`
      <${Notice} tone="warn" action=${html`<button class="small" onClick=${() => merging.run(() => mergeDraft(name))}>Merge</button>`}>
        ${isGone && isTemporaryEntry(base) ? expiredText : `Another client has ${entry ? 'changed' : 'deleted'} this key.`}
        ${' '}Your text is unchanged.
      <//><${Problem} error=${merging.error} />`;
  }
  if (conflicts === undefined) return null;
  if (expired) return html`<${Notice} tone="warn">${expiredText}<//>`;
  if (!base || !editable(base.value)) {
    return html`<${Notice} tone="warn">
      Another client has ${base ? 'stored a value that is no text' : 'deleted the key'}. Saving writes your text.<//>`;
  }
  return html`
    <${Notice} tone=${conflicts > 0 ? 'warn' : 'info'}>
      <strong>Nothing is saved yet.</strong> ${conflicts > 0
        ? `${count(conflicts, 'change')} of another client overlap${conflicts === 1 ? 's' : ''} with yours. Choose the lines to keep.`
        : 'Another client has changed other lines. Your text now contains both changes.'}
    <//>
    <div class="merge-head">
      <${State} tone="bad">Current value, revision ${base.item.mod_revision}<//><${State} tone="good">Your text<//>
    </div>`;
}

/**
 * entry is undefined while it is unknown.
 * @param {{name: Bytes, entry: Entry | null | undefined, onSaved: (entry: Entry) => void}} props
 */
export function Editor({ name, entry, onSaved }) {
  const draft = useStore(drafts).get(name);
  const base = draft ? draft.base : entry ?? null;
  const original = useMemo(() => editorText(name, base), [base?.value]);
  const baseForm = useMemo(() => oneLineForm(name, base?.value), [base?.value]);
  const { form = baseForm, indented = false } = draft ?? {};
  const text = draft?.text ?? original;
  const shown = useMemo(() => plain(text), [text]);
  const lineEnd = useMemo(() => lineEndsOf(original)[0], [original]);
  const [format, setFormat] = useState(() => formatOf(name, plain(original) || shown));
  const problem = useProblem(format, shown);
  const [dialog, open] = useDialog();
  const merged = draft?.conflicts !== undefined;
  /** @param {Partial<Draft>} changed */
  function change(changed) {
    const next = { ...draft, base, text, form, indented, inPlace: false, ...changed };
    const isUnchanged = next.text === original && !next.indented && !merged;
    setDraft(name, isUnchanged ? undefined : next);
  }
  const onText = (/** @type {string} */ typed) => change({ text: typed });
  function review() {
    if (!draft) return;
    go(keysLink({ key: name, edit: true })); // keeps the editor open after saving
    open(Review, { name, draft, format, onSaved });
  }
  useLayoutEffect(() => {
    /** Ctrl-S also works while the focus is outside of the editor. @param {KeyboardEvent} event */
    function onKeyDown(event) {
      const inside = event.target instanceof Element && event.target.closest('.editor');
      if (!(event.ctrlKey || event.metaKey) || (event.key !== 's' && !(inside && event.key === 'Enter'))) return;
      event.preventDefault();
      if (!document.querySelector('dialog')) review();
    }
    addEventListener('keydown', onKeyDown);
    return () => removeEventListener('keydown', onKeyDown);
  });
  return html`
    <div class="editor">
      ${draft && html`<${Conflict} ...${{ name, draft, entry }} />`}
      <${Code} key="code" label="Edit the value" ...${{ text, lineEnd, format, problem, onText, original }}
        theirs=${merged && editable(base?.value) ? original : undefined} />
      <div class="code-bar">
        <${Validity} ...${{ format, problem, text: shown }} onFormat=${setFormat} />
        ${form && html`
          <label class="check">
            <input type="checkbox" checked=${!indented} onChange=${() => change({ indented: !indented })} />Store in one line
          </label>`}
        <${IndentButton} ...${{ format, text, onText }} />
        ${draft
          ? html`<button onClick=${() => open(Discard, { name })}>Discard</button>`
          : html`<a class="button" href=${keysLink({ key: name })}>Done</a>`}
        <button class="primary" disabled=${!draft} onClick=${review}>Review and save</button>
      </div>
    </div>
    ${dialog}`;
}
