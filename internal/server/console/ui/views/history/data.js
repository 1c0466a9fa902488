// Reads of the history.

import { useLayoutEffect, useState } from '../../lib/preact.js';
import { get } from '../../core/api.js';
import { useLive } from '../../core/live.js';
import { useQuery } from '../../core/query.js';
import { contains } from '../../core/rights.js';
import { consistency } from '../../core/session.js';

const pageRecords = 40;

/** @param {Scope | undefined} scope @returns {Params} */
export const selectionOf = (scope) => (scope?.name ? { [scope.prefix ? 'prefix' : 'key']: scope.name } : {});

/**
 * Reports whether a record, such as a permanent registration, has no key of a user.
 * @param {HistoryRecord} record
 */
export const isInternal = ({ changes = [] }) => changes.length > 0 && changes.every((change) => change.class);

/** Reports whether internal records give way to the others. @param {Params} params */
export const foldsInternal = (params) => Boolean(params['hide-routine']) && !params.prefix;

export const useHistoryEnabled = () => Boolean(useQuery((signal) => get('cluster/history', {}, signal), []).data?.enabled);

/**
 * Reads the newest records. The member can send empty pages, so the number of requests has a limit
 * too.
 * @param {Params} params @param {number} wanted @param {AbortSignal} signal
 */
async function readRecords(params, wanted, signal) {
  /** @type {HistoryRecord[]} */
  const records = [];
  /** @type {Map<string, Gap>} */
  const gaps = new Map();
  let next;
  let hidden = 0;
  const folded = () => (foldsInternal(params) ? records.filter(isInternal).length : 0);
  const missing = () => wanted - records.length + folded();
  for (let requests = 0; requests === 0 || (next && missing() > 0 && requests < wanted / 4); requests++) {
    const limit = Math.min(Math.max(missing(), Math.min(folded(), 200)), 10_000);
    /** @type {HistoryPage} */
    const page = await get('history', { ...params, 'no-values': true, limit, continue: next, consistency: consistency() }, signal);
    for (const record of page.records) {
      const last = records.at(-1);
      if (last?.revision === record.revision) last.changes = [...last.changes ?? [], ...record.changes ?? []];
      else records.push(record);
    }
    for (const gap of page.gaps) gaps.set(gap.text, gap);
    next = page.continue;
    hidden += page.hidden ?? 0;
  }
  return { records, gaps: [...gaps.values()], hidden, more: Boolean(next) };
}

/**
 * Follows the newest records of some keys.
 * @param {Scope} scope @param {Params} filter @param {number} first The initial number of records.
 */
export function useRecords(scope, filter = {}, first = pageRecords) {
  const [wanted, setWanted] = useState(first);
  const costly = wanted > pageRecords || Object.values(filter).some(Boolean); // a filter can skip many records
  const query = useQuery((signal) => readRecords({ ...selectionOf(scope), ...filter }, wanted, signal), [scope, filter], { costly });
  useLive(query, (key) => contains(scope, key));
  useLayoutEffect(() => void (wanted > first && query.reload()), [wanted]);
  return { query, showOlder: () => setWanted(2 * wanted) };
}

/** @typedef {Awaited<ReturnType<typeof readRecords>>} Records */

/**
 * Returns a change with its values.
 * @param {Bytes} key
 * @param {number} rev
 * @param {AbortSignal} signal
 * @returns {Promise<KeyChange>}
 */
export async function readChange(key, rev, signal) {
  const params = { key, 'min-rev': rev, 'max-rev': rev, consistency: consistency() };
  for (let page; !page || page.continue;) {
    page = /** @type {HistoryPage} */ (await get('history', { ...params, continue: page?.continue }, signal));
    const change = page.records[0]?.changes?.[0];
    if (change) return change;
  }
  throw new Error(`the history no longer contains revision ${rev}`);
}
