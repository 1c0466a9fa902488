import { html } from '../lib/preact.js';
import { sentence } from '../core/format.js';
import { readsUnlisted } from '../core/rights.js';
import { route } from '../core/route.js';
import { outage, pageProblem, status } from '../core/session.js';
import { useStore } from '../core/store.js';
import { Notice, Problem } from '../parts/notices.js';

/**
 * Links to the same view on the other members. Their addresses are of no use behind a proxy.
 * @param {Status} cluster
 */
function otherConsoles(cluster) {
  const others = cluster.members.filter((m) => m.id !== cluster.asked && /^[\w.:[\]-]+$/.test(m.client_addrs[0] ?? ''));
  if (others.length === 0 || location.pathname !== '/ui/') return null;
  const links = others.map((m) => html` <a href="${location.protocol}//${m.client_addrs[0]}/ui/${location.hash}">${m.name}</a>`);
  return html` Other members:${links}`;
}

export function PageProblem() {
  const error = useStore(pageProblem);
  const hide = html`<button class="small" onClick=${() => pageProblem.set(undefined)}>Hide</button>`;
  return Boolean(error) && html`<div class="banner"><${Problem} error=${error} action=${hide} /></div>`;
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
  if (cluster?.health.serving === false && view !== 'overview') {
    return html`
      <div class="banner"><${Notice} tone="warn">
        <strong>The cluster is unavailable.</strong> The data of this member can be outdated, and changes fail. <a href="#/">Details</a>
      <//></div>`;
  }
  return ['keys', 'history', 'services', 'queues', 'locks'].includes(view) && readsUnlisted() && html`
    <div class="banner"><${Notice} tone="info">
      You may read a range of keys that is no prefix. Lists and searches omit a part of it; open such keys with the search Go to.
    <//></div>`;
}
