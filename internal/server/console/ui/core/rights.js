// What the caller may do. The member checks each request; the console only hides buttons that would
// fail.

import { field, prefixEnd } from './bytes.js';
import { self } from './session.js';

/** @param {string} role */
const hasRole = (role) => self.value?.roles.some((own) => own === role || own === 'root') ?? false;
export const isRoot = () => hasRole('root');
export const managesCluster = () => hasRole('concord:cluster');
export const readsTelemetry = () => hasRole('concord:telemetry');
export const managesAuth = () => hasRole('concord:auth');

/**
 * Returns the keys of a permission: from key to end, exclusive. The end '\0' means no limit.
 * @param {Permission} permission
 */
export function rangeOf(permission) {
  const key = field(permission, 'key');
  return { key, end: field(permission, 'end') || `${key}\0` };
}

/**
 * Returns undefined for a range that is neither a prefix nor a key.
 * @param {Permission} permission
 * @returns {Scope | undefined}
 */
export function scopeOf(permission) {
  const { key, end } = rangeOf(permission);
  if (end === '\0' && key <= '\0') return { name: '', prefix: true };
  if (end === `${key}\0`) return { name: key, prefix: false };
  return end === prefixEnd(key) ? { name: key, prefix: true } : undefined;
}

/** @param {'read' | 'write'} access */
const permissionsFor = (access) => (self.value?.permissions ?? []).filter((permission) => permission.access.includes(access));

/**
 * Reports whether the caller's permissions together cover a key or a prefix.
 * @param {'read' | 'write'} access
 * @param {Scope} scope
 */
export function may(access, { name, prefix }) {
  if (isRoot()) return true;
  const last = prefix ? prefixEnd(name) : `${name}\0`;
  let next = name || '\0';
  for (const { key, end } of permissionsFor(access).map(rangeOf).sort((a, b) => (a.key < b.key ? -1 : 1))) {
    if (key > next) return false;
    if (end === '\0' || (last !== '\0' && end >= last)) return true;
    if (end > next) next = end;
  }
  return false;
}

/** @param {Bytes} name */
export const keyScope = (name) => ({ name, prefix: false });
/** @param {Bytes} name */
export const prefixScope = (name) => ({ name, prefix: true });

/**
 * The console compares revisions when it writes, which needs both kinds of access.
 * @param {Scope} scope
 */
export const mayChange = (scope) => may('read', scope) && may('write', scope);
/** If two permissions overlap, the first common key is the first key of one of them. */
export const mayChangeSomething = () =>
  isRoot() || (self.value?.permissions ?? []).some((permission) => mayChange(keyScope(rangeOf(permission).key || '\0')));
export const readsEverything = () => may('read', prefixScope(''));

/**
 * Returns the largest prefixes and the single keys that the caller may read, in order.
 * @returns {Scope[]}
 */
export function readableScopes() {
  if (readsEverything()) return [prefixScope('')];
  const all = permissionsFor('read').map((permission) => {
    const { key } = rangeOf(permission);
    return may('read', prefixScope(key)) ? prefixScope(key) : keyScope(key);
  });
  all.sort((a, b) => (a.name < b.name ? -1 : 1));
  /** @type {Scope[]} */
  const largest = [];
  for (const scope of all) {
    const last = largest.at(-1);
    if (!last || !contains(last, scope.name)) largest.push(scope);
  }
  return largest;
}

/**
 * Reports whether the caller may read keys outside of readableScopes, because a permission is a
 * range.
 */
export function readsUnlisted() {
  const prefixes = readableScopes().filter((scope) => scope.prefix);
  return permissionsFor('read').filter((permission) => !scopeOf(permission)).map(rangeOf).some(({ key, end }) =>
    !prefixes.some((scope) => contains(scope, key) && (scope.name === '' || (end !== '\0' && end <= prefixEnd(scope.name)))));
}

/** @param {Scope} scope @param {Bytes} key */
export const contains = (scope, key) => (scope.prefix ? key.startsWith(scope.name) : key === scope.name);

/**
 * Returns a few narrow scopes that the caller may read, and that contain the keys.
 * @param {Bytes[]} keys
 * @returns {Scope[]}
 */
export function scopesAround(keys) {
  if (keys.length === 0) return [];
  let common = keys[0];
  for (const key of keys) {
    while (!key.startsWith(common)) common = common.slice(0, -1);
  }
  if (may('read', prefixScope(common))) return [prefixScope(common)];
  return readableScopes().filter((scope) => keys.some((key) => contains(scope, key)));
}

export const servicesRoot = '_concord/services/';
export const readsServices = () =>
  readableScopes().some(({ name, prefix }) => prefix && (name.startsWith(servicesRoot) || servicesRoot.startsWith(name)));

export const readablePrefixes = () => readableScopes().filter((scope) => scope.prefix);
