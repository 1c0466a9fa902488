import { readableScopes, readsEverything, readsServices, readsTelemetry } from '../core/rights.js';

/**
 * @typedef {object} ViewEntry
 * @property {string} title
 * @property {() => Promise<{View: import('preact').FunctionComponent<any>}>} load
 * @property {() => boolean} [listed] Whether the navigation shows the view to the caller; default
 *   true.
 */

const readsSomething = () => readableScopes().length > 0;

/**
 * The views by their name in the URL, which is also the name of their icon.
 * @type {Record<string, ViewEntry>}
 */
export const views = {
  overview: { title: 'Overview', load: () => import('../views/overview/view.js') },
  keys: { title: 'Keys', load: () => import('../views/keys/view.js') },
  history: { title: 'History', load: () => import('../views/history/view.js'), listed: readsSomething },
  services: { title: 'Services', load: () => import('../views/services/view.js'), listed: readsServices },
  queues: { title: 'Queues', load: () => import('../views/queues/view.js'), listed: readsSomething },
  locks: { title: 'Locks', load: () => import('../views/locks.js'), listed: readsSomething },
  leases: { title: 'Leases', load: () => import('../views/leases.js'), listed: readsEverything },
  callers: { title: 'Callers', load: () => import('../views/callers.js'), listed: readsTelemetry },
  permissions: { title: 'Permissions', load: () => import('../views/permissions/view.js') },
};
