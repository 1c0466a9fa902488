// Finds the time and the author of the last change of listed keys.

import { useLayoutEffect, useRef } from '../../lib/preact.js';
import { ApiError, get } from '../../core/api.js';
import { useQuery } from '../../core/query.js';
import { scopesAround } from '../../core/rights.js';
import { consistency } from '../../core/session.js';
import { sleep } from '../../core/wait.js';
import { selectionOf } from '../history/data.js';
import { nameOf } from './data.js';

/** The pause between reads of the history, which keys that change all the time would prolong. */
const pauseMillis = 3000;

/** @param {Item[]} items @param {AbortSignal} signal */
async function readRecords(items, signal) {
  const rev = [...new Set(items.map((item) => item.mod_revision))].join(',');
  /** @type {HistoryRecord[]} */
  const records = [];
  for (const scope of scopesAround(items.map(nameOf))) {
    const params = { ...selectionOf(scope), rev, 'no-changes': true, consistency: consistency() };
    for (let page; !page || page.continue;) {
      page = /** @type {HistoryPage} */ (await get('history', { ...params, continue: page?.continue }, signal));
      records.push(...page.records);
    }
  }
  return records;
}

/**
 * Returns the records of the revisions of some keys. A revision that the history does not know has
 * the record null. The result is undefined if the history is off.
 * @param {Item[]} items
 */
export function useAuthors(items) {
  const state = useRef({ known: /** @type {Map<unknown, HistoryRecord | null>} */ (new Map()), items, readAt: -Infinity }).current;
  state.items = items;
  const query = useQuery(async (signal) => {
    await sleep(state.readAt + pauseMillis - performance.now(), signal);
    const shown = state.items;
    const missing = shown.filter((item) => !state.known.has(item.mod_revision));
    if (missing.length === 0) return;
    state.readAt = performance.now();
    const found = new Map((await readRecords(missing, signal)).map((record) => [record.revision, record]));
    const revisions = shown.map((item) => item.mod_revision ?? 0);
    state.known = new Map(revisions.map((revision) => [revision, found.get(revision) ?? state.known.get(revision) ?? null]));
  }, []);
  const isMissing = items.some((item) => !state.known.has(item.mod_revision));
  const isOff = query.error instanceof ApiError && query.error.reason === 'HISTORY_DISABLED';
  useLayoutEffect(() => void (isMissing && !isOff && query.refresh()), [items]);
  return isOff ? undefined : state.known;
}
