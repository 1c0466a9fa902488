// Reads the services, and judges their health.

import { get } from '../../core/api.js';
import { field, percentEncode } from '../../core/bytes.js';
import { useLive, useStream } from '../../core/live.js';
import { useQuery } from '../../core/query.js';
import { may, prefixScope, readableScopes, servicesRoot } from '../../core/rights.js';
import { consistency } from '../../core/session.js';

/** Returns the prefixes that cover whole services for a restricted caller, or undefined if it may read all. */
export function ownScopes() {
  if (may('read', prefixScope(servicesRoot))) return undefined;
  return readableScopes().filter(({ name, prefix }) => prefix && /^_concord\/services\/[^/]+\/?$/.test(name));
}

/** @param {AbortSignal} signal @returns {Promise<Service[]>} */
async function loadServices(signal) {
  const params = { all: true, consistency: consistency() };
  const own = ownScopes();
  if (!own) return (await get('services', params, signal)).services;
  /** A prefix without a final slash can cover several services. @param {Scope} scope @returns {Promise<string[]>} */
  const foldersOf = async ({ name }) => (name.endsWith('/') ? [name]
    : (await get('keys', { prefix: name, delimiter: '/', 'keys-only': true, consistency: consistency() }, signal))
      .keys.map((/** @type {Item} */ item) => field(item, 'prefix')).filter(Boolean));
  const folders = (await Promise.all(own.map(foldersOf))).flat();
  return Promise.all(folders.map((folder) => get(`services/${percentEncode(folder.slice(servicesRoot.length, -1))}`, params, signal)));
}

/** The states of instances, the most urgent first. */
export const states = /** @type {const} */ (['down', 'unknown', 'disabled', 'up']);

/** @param {Instance} instance */
export const stateOf = ({ state, disabled }) => (disabled ? 'disabled' : states.find((known) => known === state) ?? 'unknown');

/** @param {Service} service */
function judge({ name, instances: registered, mass_failure: massFailure, invalid = [], stopped = [] }) {
  /** @type {Instance[]} */
  const instances = [
    ...registered ?? [],
    ...stopped.map(({ id, reason }) => ({ id, reason: `not registered; ${reason}`, address: '', port: 0, state: 'down', disabled: true })),
  ].sort((a, b) => states.indexOf(stateOf(a)) - states.indexOf(stateOf(b)));
  const [down, unknown, , up] = states.map((state) => instances.filter((instance) => stateOf(instance) === state).length);
  /** @type {Tone} */
  const tone = up === 0 ? 'bad' : down + unknown + invalid.length > 0 || massFailure ? 'warn' : 'good';
  return { name, instances, massFailure, invalid, up, down, tone };
}

/** @typedef {ReturnType<typeof judge>} JudgedService */

/** @param {JudgedService} service */
const rank = ({ tone }) => ['bad', 'warn', 'good'].indexOf(tone);

/** Follows the services that the caller may read. Failing services and instances come first. */
export function useServices() {
  const query = useQuery(
    async (signal) => (await loadServices(signal)).map(judge).sort((a, b) => rank(a) - rank(b) || b.down - a.down), [], { costly: true });
  useStream(ownScopes() ?? [prefixScope(servicesRoot)]);
  useLive(query, () => true);
  return query;
}
