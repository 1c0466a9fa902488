// Unsaved text. It outlives views, dialogs and logins. It is only in memory, because values can be
// secret.

import { Store } from '../../core/store.js';
import { joinLike, spread } from '../../editor/oneline.js';
import { formatOf } from '../../editor/syntax.js';
import { editable } from '../../editor/values.js';

/** The drafts by key. The draft of a new key has the empty key. */
export const drafts = new Store(/** @type {Map<Bytes, Draft>} */ (new Map()));

/** @param {Bytes} key @param {Draft | undefined} draft */
export function setDraft(key, draft) {
  const next = new Map(drafts.value);
  if (draft) next.set(key, draft);
  else next.delete(key);
  drafts.set(next);
}

/**
 * Returns the text of a value if it is JSON in one line, which the editor shows indented.
 * @param {Bytes} key @param {Bytes | undefined} value
 */
export function oneLineForm(key, value) {
  const stored = editable(value)?.stored ?? '';
  return formatOf(key, stored) === 'json' && spread(stored) ? stored : undefined;
}

/** Returns the text with which the editor starts. @param {Bytes} key @param {Entry | null} entry */
export function editorText(key, entry) {
  const form = oneLineForm(key, entry?.value);
  return (form && spread(form)) ?? editable(entry?.value)?.stored ?? '';
}

/** Returns the text that a save stores. @param {Draft} draft */
export const storedText = ({ text, form, indented }) => (form && !indented ? joinLike(text, form) : text);

addEventListener('beforeunload', (event) => {
  if ([...drafts.value].some(([key, draft]) => key !== '' || draft.text !== '')) event.preventDefault();
});
