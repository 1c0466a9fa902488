// Reads the queues, and judges their health.

import { useRef } from '../../lib/preact.js';
import { get, memberTime } from '../../core/api.js';
import { toBytes } from '../../core/bytes.js';
import { byAge, count, rankOf } from '../../core/format.js';
import { useQuery } from '../../core/query.js';
import { readablePrefixes } from '../../core/rights.js';
import { link } from '../../core/route.js';
import { sleep } from '../../core/wait.js';

/** @param {string} name @param {JobState} [state] */
export const queueLink = (name, state) => link('queues', { name: toBytes(name), state });

/** How long a job may wait without a worker, as during the restart of the workers. */
const stallMillis = 60_000;
const secondLookMillis = 500;

/** @param {Queue} queue */
export const workersOf = ({ running, idle_workers: idle = 0 }) => running + idle;

/** @param {Queue} queue */
const seemsStalled = ({ running, waiting_since: since }) => running === 0 && memberTime() - Date.parse(since ?? '') > stallMillis;

/**
 * @typedef {Queue & {tone: Tone, problem?: string, since?: string, shown?: JobState, stalled?:
 *   boolean}} JudgedQueue
 */

/**
 * A busy worker has no job for a moment between two jobs, so a stall needs the same oldest job in
 * two responses.
 * @param {Queue} queue @param {Queue} [earlier]
 */
function judge(queue, earlier) {
  const { waiting, delayed, dead, failed = delayed } = queue;
  /** @type {(more: Partial<JudgedQueue> & {tone: Tone}) => JudgedQueue} */
  const judged = (more) => ({ ...queue, ...more });
  if (seemsStalled(queue) && earlier?.waiting_since === queue.waiting_since) {
    return judged({ tone: 'bad', problem: `${count(waiting, 'job')} stalled`, since: queue.waiting_since, stalled: true });
  }
  if (dead > 0) return judged({ tone: 'bad', problem: count(dead, 'dead letter'), since: queue.dead_since, shown: 'dead' });
  // Retries are normal. The diagnosis reports a job that keeps failing.
  return judged(failed > 0 ? { tone: 'plain', problem: `${count(failed, 'job')} being retried` } : { tone: 'good' });
}

/** @param {JudgedQueue} a @param {JudgedQueue} b */
const worstFirst = (a, b) => rankOf(a.tone) - rankOf(b.tone) || Number(!a.stalled) - Number(!b.stalled) || byAge(a.since, b.since);

/**
 * @param {(Bytes | undefined)[]} prefixes
 * @param {AbortSignal} signal
 * @returns {Promise<Queue[]>}
 */
const readQueues = async (prefixes, signal) =>
  (await Promise.all(prefixes.map((prefix) => get('queues', { prefix }, signal)))).flatMap((list) => list.queues);

/**
 * Polls the queues, because the end of a delay causes no event. The worst comes first.
 * @param {number} every @param {Bytes} [prefix] By default, all queues that the caller may read.
 */
export function useQueues(every, prefix) {
  const last = useRef(/** @type {Queue[] | undefined} */ (undefined));
  return useQuery(async (signal) => {
    const prefixes = prefix ? [prefix] : readablePrefixes().map((scope) => scope.name || undefined);
    let queues = await readQueues(prefixes, signal);
    if (!last.current && queues.some(seemsStalled)) {
      last.current = queues;
      await sleep(secondLookMillis, signal);
      queues = await readQueues(prefixes, signal);
    }
    const earlier = new Map(last.current?.map((queue) => [queue.name, queue]));
    last.current = queues;
    return queues.map((queue) => judge(queue, earlier.get(queue.name))).sort(worstFirst);
  }, [prefix], { every, costly: true });
}
