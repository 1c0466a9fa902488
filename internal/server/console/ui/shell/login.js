import { html, useLayoutEffect, useRef, useState } from '../lib/preact.js';
import { useAction } from '../core/query.js';
import { certificate, logIn, loginPage } from '../core/session.js';
import { ssoProblem, startSSO } from '../core/sso.js';
import { useStore } from '../core/store.js';
import { Dialog, Field } from '../parts/dialog.js';
import { Problem } from '../parts/notices.js';
import { Brand } from './brand.js';

/**
 * Access tokens and login codes select their own form, unless the user has chosen the form for a
 * password.
 */
const tokenStart = /^\s*sk_concord_/;

/** @param {{onClose?: () => void, keepsPage?: boolean}} props */
function LoginForm({ onClose, keepsPage }) {
  const owner = useStore(certificate);
  const { passwords, issuers = [] } = useStore(loginPage) ?? {};
  const refusal = useStore(ssoProblem);
  const [chosen, setWithToken] = useState(/** @type {boolean | undefined} */ (undefined));
  const withToken = chosen ?? !passwords;
  const [user, setUser] = useState('');
  const [secret, setSecret] = useState('');
  const action = useAction('Log in');
  const form = useRef(/** @type {HTMLFormElement | null} */ (null));
  useLayoutEffect(() => form.current?.querySelector('input')?.focus(), []);
  /** @param {Event} event */
  function onSubmit(event) {
    event.preventDefault();
    ssoProblem.set(undefined);
    action.run(() => logIn(withToken ? { token: secret } : { user, password: secret }).then(onClose));
  }
  /** @param {string} text */
  function onSecret(text) {
    setWithToken(withToken || (chosen === undefined && tokenStart.test(text)) || chosen);
    setSecret(text);
  }
  /** @param {string} name @param {boolean} token */
  const choice = (name, token) => html`
    <button type="button" aria-pressed=${withToken === token} onClick=${() => { setWithToken(token); setSecret(''); }}>${name}</button>`;
  return html`
    <form ref=${form} class="stack" onSubmit=${onSubmit}>
      ${keepsPage
        ? issuers.length > 0 && html`<a href="./" target="_blank">Log in with ${issuers.join(' or ')} in a new tab</a>`
        : issuers.map((name) => html`
          <button type="button" class="primary" onClick=${() => action.run(() => startSSO(name))}>Log in with ${name}</button>`)}
      <div class="segments" role="group" aria-label="Kind of login">${choice('Password', false)}${choice('Access token', true)}</div>
      ${!withToken && html`<${Field} label="User" value=${user} onValue=${setUser} required autocomplete="username" />`}
      <${Field} label=${withToken ? 'Token' : 'Password'} type="password" value=${secret} onValue=${onSecret} required=${withToken}
        autocomplete=${withToken ? 'off' : 'current-password'} placeholder=${withToken ? 'Access token or login code' : ''} />
      <${Problem} error=${action.error ?? refusal} />
      <button class=${issuers.length > 0 ? undefined : 'primary'} aria-busy=${action.busy}>Log in</button>
      ${owner && html`<button type="button" onClick=${() => action.run(() => logIn().then(onClose))}>Continue as ${owner}</button>`}
      <p class="muted small">
        To create a token, run this command on a member:<br /><code>sudo concord token create --role root --ttl 12h</code>
      </p>
    </form>`;
}

/** @param {{error: unknown}} props The reason why the member has not confirmed an earlier login. */
export const LoginPage = ({ error }) => html`
  <main class="centered">
    <div class="card login stack">
      <h1 class="brand"><${Brand} caption="Log in to Concord" /></h1>
      <${Problem} error=${error} />
      <${LoginForm} />
    </div>
  </main>`;

/** Covers the current view, which keeps its state. @param {{onClose?: () => void}} props */
export const LoginDialog = ({ onClose }) => html`
  <${Dialog} title=${onClose ? 'Log in' : 'Log in again'} onClose=${onClose}>
    <div class="dialog-body stack">
      ${!onClose && html`<p>The login is no longer valid. Unsaved text remains in this tab.</p>`}
      <${LoginForm} onClose=${onClose} keepsPage=${!onClose} />
    </div>
  <//>`;
