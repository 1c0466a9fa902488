// Reads the services, and judges their health.

import { get } from '../../core/api.js';
import { field, percentEncode } from '../../core/bytes.js';
import { byAge, rankOf } from '../../core/format.js';
import { useLive, useStream } from '../../core/live.js';
import { useQuery } from '../../core/query.js';
import { may, prefixScope, readableScopes, servicesRoot } from '../../core/rights.js';
import { link } from '../../core/route.js';
import { consistency } from '../../core/session.js';

/** @param {string} name */
export const serviceLink = (name) => link('services', { name });

/**
 * Returns the prefixes that cover whole services for a restricted caller, or undefined if it may
 * read all.
 */
export function ownScopes() {
  if (may('read', prefixScope(servicesRoot))) return undefined;
  return readableScopes().filter(({ name, prefix }) => prefix && /^_concord\/services\/[^/]+\/?$/.test(name));
}

/** @param {AbortSignal} signal @returns {Promise<Service[]>} */
async function loadServices(signal) {
  const params = { all: true, consistency: consistency() };
  const own = ownScopes();
  if (!own) return (await get('services', params, signal)).services;
  /**
   * A prefix without a final slash can cover several services.
   * @param {Scope} scope
   * @returns {Promise<string[]>}
   */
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
function judge({ name, instances: registered, mass_failure: massFailure, invalid = [], stopped = [], crashed = [] }) {
  /** @type {Instance[]} */
  const instances = [
    ...registered ?? [],
    ...crashed.map((instance) => ({ ...instance, crashed: true })),
    ...stopped.map(({ id, reason }) =>
      ({ id, reason: `not registered; ${reason}`, address: '', port: 0, state: 'down', disabled: true, stopped: true })),
  ];
  instances.sort((a, b) => states.indexOf(stateOf(a)) - states.indexOf(stateOf(b)) || byAge(a.since, b.since));
  const [down, unknown, disabled, up] = states.map((state) => instances.filter((instance) => stateOf(instance) === state).length);
  const troubled = down + unknown + invalid.length > 0 || massFailure;
  const inMaintenance = up === 0 && disabled > 0 && !troubled; // disabled instances have not failed, as in 'concord doctor'
  /** @type {Tone} */
  const tone = inMaintenance ? 'plain' : up === 0 ? 'bad' : troubled ? 'warn' : 'good';
  const [worst] = instances;
  const reason = massFailure ? 'most instances have failed' : worst?.reason ?? (invalid[0] && `invalid key: ${invalid[0].reason}`);
  return { name, instances, massFailure, invalid, up, down, tone, reason, since: worst?.since, health: `${up} of ${instances.length} up` };
}

/** @typedef {ReturnType<typeof judge>} JudgedService */

/** @param {JudgedService} service */
const failedShare = ({ down, instances }) => down / Math.max(1, instances.length);

/** @param {JudgedService} a @param {JudgedService} b */
const worstFirst = (a, b) => rankOf(a.tone) - rankOf(b.tone) || failedShare(b) - failedShare(a) || byAge(a.since, b.since);

/** Follows the services that the caller may read. Failing services and instances come first. */
export function useServices() {
  const query = useQuery(async (signal) => (await loadServices(signal)).map(judge).sort(worstFirst), [], { costly: true });
  useStream(ownScopes() ?? [prefixScope(servicesRoot)]);
  useLive(query, () => true);
  return query;
}

/**
 * Returns the health checks of a service by the last part of their key, or undefined if the caller
 * cannot see all of them.
 * @param {Bytes} name @param {AbortSignal} signal @returns {Promise<Map<Bytes, Check> | undefined>}
 */
async function loadChecks(name, signal) {
  const prefix = `_concord/service-checks/${name}/`;
  if (!may('read', prefixScope(prefix))) return undefined;
  /** @type {{keys: Item[], more?: boolean}} */
  const { keys, more } = await get('keys', { prefix, limit: 1000, consistency: consistency() }, signal);
  return more ? undefined : new Map(keys.map((item) => [field(item, 'key').slice(prefix.length), parseCheck(item)]));
}

/** @param {Item} item @returns {Check} */
function parseCheck({ value }) {
  try {
    const { url, interval = '5s' } = JSON.parse(value ?? '');
    return { url: String(url), interval: String(interval) };
  } catch {
    return { url: 'invalid' };
  }
}

/** Follows one service with its health checks. @param {Bytes} name */
export function useService(name) {
  const query = useQuery(async (signal) => {
    const reading = get(`services/${percentEncode(name)}`, { all: true, consistency: consistency() }, signal);
    const [service, checks] = await Promise.all([reading, loadChecks(name, signal)]);
    return { service: judge(service), checks };
  }, [name], { costly: true });
  useStream([prefixScope(`${servicesRoot}${name}/`)]);
  useLive(query, () => true);
  return query;
}
