// Unsaved text. It outlives views, dialogs and logins. It is only in memory, because values can be
// secret.

import { Store } from '../../core/store.js';

/** The drafts by key. The draft of a new key has the empty key. */
export const drafts = new Store(/** @type {Map<Bytes, Draft>} */ (new Map()));

/** @param {Bytes} key @param {Draft | undefined} draft */
export function setDraft(key, draft) {
  const next = new Map(drafts.value);
  if (draft) next.set(key, draft);
  else next.delete(key);
  drafts.set(next);
}

addEventListener('beforeunload', (event) => {
  if ([...drafts.value].some(([key, draft]) => key !== '' || draft.text !== '')) event.preventDefault();
});
