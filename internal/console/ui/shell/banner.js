import { html } from '../lib/preact.js';
import { sentence } from '../core/format.js';
import { route } from '../core/route.js';
import { outage, status } from '../core/session.js';
import { useStore } from '../core/store.js';
import { Notice } from '../parts/notices.js';
import { views } from './views.js';

/** Links to the same view on the other members. Their addresses are of no use behind a proxy. @param {Status} cluster */
function otherConsoles(cluster) {
  const others = cluster.members.filter((m) => m.id !== cluster.asked && /^[\w.:[\]-]+$/.test(m.client_addrs[0] ?? ''));
  if (others.length === 0 || location.pathname !== '/ui/') return null;
  const links = others.map((m) => html` <a href="${location.protocol}//${m.client_addrs[0]}/ui/${location.hash}">${m.name}</a>`);
  return html` Other members:${links}`;
}

/** Warns on every view if its data can be outdated or incomplete. */
export function Banner() {
  const [cluster, error, { view }] = [useStore(status), useStore(outage), useStore(route)];
  if (error instanceof Error && cluster) {
    return html`
      <div class="banner"><${Notice} tone="bad">
        <strong>${sentence(error.message)}.</strong> The page shows old data, and tries again.${otherConsoles(cluster)}
      <//></div>`;
  }
  if (views[view]?.listed?.() === false) {
    return html`
      <div class="banner"><${Notice} tone="info">
        Your permissions hide the content of this view. <a href="#/permissions?tab=self">Show your permissions</a>
      <//></div>`;
  }
  return cluster?.health.serving === false && view !== 'overview' && html`
    <div class="banner"><${Notice} tone="warn">
      <strong>The cluster is unavailable.</strong> The data of this member can be outdated, and changes fail. <a href="#/">Details</a>
    <//></div>`;
}
