// Recognizes the keys of running programs, by the rules of the Go package keyclass.

import { nameOf, reservedPrefix } from './data.js';

const entry = '[\\da-fA-F]{16}-[^-/]*-\\d+';
const jobKey = new RegExp(`/(jobs|claims|dead)/${entry}$|/dead/${entry}/reason$`);

/**
 * Returns why a key is not a setting, or '' for an ordinary key.
 * @param {Item} item
 */
export function ownerOf(item) {
  const key = nameOf(item);
  const remembersJob = Boolean(item.ttl_ms) && /\/job-ids\/[^/]*$/.test(key);
  if (key.startsWith(reservedPrefix)) return 'it is internal data of Concord';
  if (jobKey.test(key) || remembersJob) return 'it belongs to a queue';
  if (key.endsWith('.once-per')) return 'it belongs to a lock';
  return item.lease ? 'it has a lease' : '';
}
