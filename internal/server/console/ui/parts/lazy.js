// Modules that the console loads on demand. A browser never repeats a failed import, so only a
// reload helps.

import { html } from '../lib/preact.js';
import { outage, refreshCluster } from '../core/session.js';
import { useStore } from '../core/store.js';
import { Notice } from './notices.js';

/**
 * Returns null after a failure, as soon as the state of the member is known.
 * @template T
 * @param {Promise<T>} module
 */
export const imported = (module) => module.catch(() => refreshCluster().then(() => null));

/** @param {{what: string}} props */
export const NotLoaded = ({ what }) => (useStore(outage) ? html`
  <${Notice} tone="warn">${what} cannot be loaded while the member does not respond. Keep this page open.<//>` : html`
  <${Notice} tone="warn" action=${html`<button type="button" class="small" onClick=${() => location.reload()}>Reload</button>`}>
    ${what} could not be loaded, but the member responds now. Save your changes, and reload the page.
  <//>`);
