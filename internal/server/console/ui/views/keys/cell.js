// A value in the table of keys. A short one can be edited in place.

import { html, useLayoutEffect, useRef, useState } from '../../lib/preact.js';
import { show, toBytes } from '../../core/bytes.js';
import { keyScope, mayChange } from '../../core/rights.js';
import { looksSecret } from '../../core/secrets.js';
import { useStore } from '../../core/store.js';
import { valueOf } from '../../parts/dialog.js';
import { Badge } from '../../parts/notices.js';
import { entryOf, nameOf } from './data.js';
import { drafts, oneLineForm, setDraft } from './drafts.js';
import { ownerOf } from './owners.js';

const shortLine = /^[^\p{Cc}\ufeff]{0,200}(\r?\n)?$/u;
const lineEnd = /\r?\n$/;

/** @param {string} text */
const muted = (text) => html`<span class="muted">${text}</span>`;

/** @param {string} text */
const excerptOf = (text) => (text === '' ? muted('empty') : text.slice(0, 300).replace(/\s+/g, ' '));

/** @param {Item} item */
function previewOf(item) {
  if (looksSecret(nameOf(item), item.value)) return muted('hidden');
  return item.value === undefined ? muted(item.value_base64 ? 'binary' : '…') : excerptOf(item.value);
}

/** JSON with parts is left to the editor, which indents it. @param {Item} item */
function isEditable(item) {
  const [key, { value }] = [nameOf(item), item];
  const isShort = value !== undefined && shortLine.test(value) && oneLineForm(key, toBytes(value)) === undefined;
  return isShort && !looksSecret(key, value) && !ownerOf(item) && mayChange(keyScope(key));
}

/** @param {{item: Item, draft: Draft | undefined}} props */
function EditableValue({ item, draft }) {
  const key = nameOf(item);
  const [editing, setEditing] = useState(false);
  const control = useRef(/** @type {HTMLElement | null} */ (null));
  const keepsFocus = useRef(false);
  const text = draft?.text ?? item.value ?? '';
  useLayoutEffect(() => {
    if (editing || keepsFocus.current) control.current?.focus();
    keepsFocus.current = false;
  }, [editing]);
  /** @param {Event} event */
  function onInput(event) {
    const base = draft?.base ?? entryOf(item, Date.now());
    const changed = valueOf(event) + (lineEnd.exec(text)?.[0] ?? '');
    setDraft(key, toBytes(changed) === base.value ? undefined : { base, text: changed, inPlace: true });
  }
  /** @param {KeyboardEvent} event */
  function onKeyDown(event) {
    if (event.isComposing || (event.key !== 'Enter' && event.key !== 'Escape')) return;
    event.preventDefault();
    if (event.key === 'Escape') setDraft(key, undefined);
    keepsFocus.current = true;
    setEditing(false);
  }
  if (editing) {
    return html`
      <input ref=${control} class="cell mono" aria-label="Value of ${show(key)}" value=${text.replace(lineEnd, '')} spellcheck=${false}
        autocapitalize="off" autocomplete="off" onInput=${onInput} onKeyDown=${onKeyDown} onBlur=${() => setEditing(false)} />`;
  }
  const outdated = draft && draft.base?.item.mod_revision !== item.mod_revision;
  return html`
    <button ref=${control} class="cell ${draft ? 'unsaved' : ''}" title="Edit ${show(key)}" onClick=${() => setEditing(true)}>
      <span class="cut">${excerptOf(text)}</span>
      ${draft && html`<${Badge} tone=${outdated ? 'bad' : 'warn'}>${outdated ? 'conflict' : 'unsaved'}<//>`}
    </button>`;
}

/** @param {{item: Item, past: boolean}} props */
export function ValueCell({ item, past }) {
  const draft = useStore(drafts).get(nameOf(item));
  const inPlace = !past && (draft ? draft.inPlace : isEditable(item));
  return inPlace ? html`<${EditableValue} ...${{ item, draft }} />` : html`<span class="cut">${previewOf(item)}</span>`;
}
