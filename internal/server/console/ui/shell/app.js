// The frame around all views.

import { html, useErrorBoundary, useLayoutEffect, useRef, useState } from '../lib/preact.js';
import { clusterID, isStarting, loginNeeded } from '../core/api.js';
import { route } from '../core/route.js';
import { outage, self, useClusterName } from '../core/session.js';
import { useStore } from '../core/store.js';
import { Empty, Loading, Problem, Toast } from '../parts/notices.js';
import { Banner, PageProblem } from './banner.js';
import { LoginDialog, LoginPage } from './login.js';
import { Sidebar } from './sidebar.js';
import { views } from './views.js';

/** @param {{name: string}} props */
function CurrentView({ name }) {
  const view = Object.hasOwn(views, name) ? views[name] : undefined;
  const [loaded, setLoaded] = useState(/** @type {{View?: import('preact').FunctionComponent<any>}} */ ({}));
  const [crash] = useErrorBoundary((error) => console.error(error));
  const { params } = useStore(route);
  useStore(self);
  useLayoutEffect(() => void view?.load().then(setLoaded), []);
  if (!view) return html`<${Empty} icon="search" title="This page does not exist"><p><a href="#/">Open the overview</a></p><//>`;
  if (view.listed?.() === false) {
    return html`
      <header class="page-head"><h1>${view.title}</h1></header>
      <${Empty} icon=${name} title="Your permissions hide the content of this view">
        <p><a href="#/permissions?tab=self">Show your permissions</a></p>
      <//>`;
  }
  if (crash) return html`<div class="page-body"><${Problem} error=${crash} /></div>`;
  return loaded.View ? html`<${loaded.View} params=${params} />` : html`<${Loading} />`;
}

/** @param {{error: unknown}} props */
const StartingPage = ({ error }) => html`
  <main class="centered">
    <div class="card login stack">
      <h1 class="brand"><img src="icon.svg" alt="" width="28" height="28" />This member is not ready</h1>
      <${Problem} error=${error} />
      <p class="muted small">The console opens as soon as the member serves requests.</p>
    </div>
  </main>`;

export function App() {
  const [caller, expired, error] = [useStore(self), useStore(loginNeeded), useStore(outage)];
  const [{ view }, cluster] = [useStore(route), useStore(clusterID)];
  const main = useRef(/** @type {HTMLElement | null} */ (null));
  const title = `${useClusterName()} · ${caller ? views[view]?.title ?? 'Unknown page' : 'Log in'} · Concord`;
  useLayoutEffect(() => void (document.title = title), [title]);
  if (!caller && isStarting(error)) return html`<${StartingPage} error=${error} />`;
  // Without a quorum, a member cannot tell whether an unknown token is invalid. An access token can
  // then replace it.
  if (!caller) return Boolean(expired || error) && html`<${LoginPage} error=${error} />`;
  return html`
    <div class="app">
      <button class="skip" onClick=${() => main.current?.focus()}>Skip to the content</button>
      <${Sidebar} />
      <main ref=${main} tabindex="-1">
        <${PageProblem} /><${Banner} /><${CurrentView} key="${cluster}:${view}" name=${view} /><${Toast} />
      </main>
      ${expired && html`<${LoginDialog} />`}
    </div>`;
}
