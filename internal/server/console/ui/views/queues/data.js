import { get } from '../../core/api.js';
import { toBytes } from '../../core/bytes.js';
import { useQuery } from '../../core/query.js';
import { readablePrefixes } from '../../core/rights.js';
import { link } from '../../core/route.js';

/** @param {string} name @param {JobState} [state] */
export const queueLink = (name, state) => link('queues', { name: toBytes(name), state });

/** Polls the queues, because the end of a delay causes no event. Those with dead letters come first. @param {number} every */
export const useQueues = (every) => useQuery(async (signal) => {
  /** @type {{queues: Queue[]}[]} */
  const lists = await Promise.all(readablePrefixes().map((scope) => get('queues', { prefix: scope.name || undefined }, signal)));
  return lists.flatMap((list) => list.queues).sort((a, b) => Math.sign(b.dead) - Math.sign(a.dead));
}, [], { every, costly: true });
