import { html } from '../lib/preact.js';
import { urlOf } from '../core/api.js';
import { link, route } from '../core/route.js';
import { byCertificate, headlineTone, logOut, outage, ownMember, self, status, verdict } from '../core/session.js';
import { useStore } from '../core/store.js';
import { theme, toggleTheme } from '../core/theme.js';
import { useDialog } from '../parts/dialog.js';
import { Icon } from '../parts/icon.js';
import { State } from '../parts/notices.js';
import { Brand } from './brand.js';
import { LoginDialog } from './login.js';
import { views } from './views.js';

/**
 * Returns the email address of an external identity, or else the whole name.
 * @param {string} name
 */
const shortName = (name) => /^oidc:\S+ <(\S+)>$/.exec(name)?.[1] ?? name;

function Health() {
  const [cluster, error] = [useStore(status), useStore(outage)];
  const headline = useStore(headlineTone) ?? 'good';
  if (!cluster) return null;
  const own = verdict(cluster, error);
  // Other views do not know the state of services and queues, so the word names its subject.
  const healthy = html`<span><span class="side-subject">Cluster </span>healthy</span>`;
  const { tone, word } = own.tone === 'good' ? { tone: headline, word: headline === 'good' ? healthy : 'Needs attention' } : own;
  return html`<a class="side-health" href="#/"><${State} tone=${tone}>${word}<//><span class="muted">${ownMember()?.name}</span></a>`;
}

export function Sidebar() {
  const [current, caller] = [useStore(route).view, useStore(self)];
  const [dialog, open] = useDialog();
  const otherMode = useStore(theme) === 'dark' ? 'Use light mode' : 'Use dark mode';
  const links = Object.entries(views).filter(([, view]) => view.listed?.() ?? true).map(([name, view]) => html`
    <a href=${link(name)} aria-current=${name === current ? 'page' : undefined}><${Icon} name=${name} />${view.title}</a>`);
  return html`
    <aside class="sidebar">
      <a class="brand" href="#/"><${Brand} caption="Concord" /></a>
      <nav aria-label="Views">${links}</nav>
      <div class="side-foot">
        <${Health} />
        <div class="side-user">
          ${caller?.auth_enabled
            ? html`<a class="grow cut" href=${link('permissions', { tab: 'self' })} title=${caller.name}>${shortName(caller.name)}</a>`
            : html`<a class="grow no-auth" href=${link('permissions')}><${Icon} name="warn" />No login</a>`}
          <a class="icon-button" href=${urlOf('openapi.yaml')} aria-label="HTTP API" title="HTTP API"><${Icon} name="code" /></a>
          <button class="icon-button" aria-label=${otherMode} title=${otherMode} onClick=${toggleTheme}><${Icon} name="theme" /></button>
          ${byCertificate() ? html`<button class="small" onClick=${() => open(LoginDialog)}>Log in</button>` : caller?.auth_enabled && html`
            <button class="icon-button" aria-label="Log out" title="Log out" onClick=${() => logOut().catch((error) => outage.set(error))}>
              <${Icon} name="exit" />
            </button>`}
        </div>
      </div>
    </aside>${dialog}`;
}
