// Messages and states that all views show in the same way.

import { html } from '../lib/preact.js';
import { ApiError, memberTime } from '../core/api.js';
import { ago, sentence, zonedTime } from '../core/format.js';
import { Store, useStore } from '../core/store.js';
import { Icon } from './icon.js';

/** @param {{tone: Tone, children: Children, action?: Children}} props */
export const Notice = ({ tone, children, action }) => html`
  <div class="notice ${tone}" role=${tone === 'bad' ? 'alert' : 'status'}>
    <${Icon} name=${tone} /><div class="grow">${children}</div>${action}
  </div>`;

/**
 * Shows an error with its next step, or nothing without an error.
 * @param {{error: unknown, action?: Children}} props
 */
export function Problem({ error, action }) {
  if (!error) return null;
  const next = error instanceof ApiError && error.next;
  return html`
    <${Notice} tone="bad" action=${action}>
      <p class="lines">${sentence(error instanceof Error ? error.message : String(error))}</p>
      ${next && html`<p class="muted"><${Advice} text=${next} /></p>`}
    <//>`;
}

/**
 * Shows a next step of the server, with its quoted commands as code.
 * @param {{text: string}} props
 */
export const Advice = ({ text }) =>
  sentence(text).split(/'(concord [^']+)'/).map((part, i) => (i % 2 ? html`<code>${part}</code>` : part));

/** @param {{tone?: Tone, children: Children}} props */
export const Badge = ({ tone = 'plain', children }) => html`<span class="badge ${tone}">${children}</span>`;

/** A coloured dot with a word. @param {{tone: Tone, children: Children}} props */
export const State = ({ tone, children }) => html`<span class="state"><span class="dot ${tone}"></span>${children}</span>`;

/** @param {{time: string}} props A time in the format of RFC 3339. */
export const Since = ({ time }) =>
  html`<time datetime=${time} title=${zonedTime(new Date(time))}>${ago(memberTime() - Date.parse(time))}</time>`;

/** Fills a cell without a value. */
export const None = () => html`<span class="muted">–</span>`;

/**
 * Explains why a view has no content, and the first step.
 * @param {{icon: string, title: string, children: Children}} props
 */
export const Empty = ({ icon, title, children }) => html`
  <div class="empty"><span class="empty-icon"><${Icon} name=${icon} /></span><h2>${title}</h2>${children}</div>`;

export const Loading = () => html`<p class="loading" role="status">Loading…</p>`;

/**
 * Shows the error of a query, and passes its data to the child function.
 * @template T
 * @param {{query: import('../core/query.js').Query<T>, children: (data: T) => Children}} props
 */
export function Loaded({ query: { data, error }, children }) {
  return html`<${Problem} error=${error} />${data === undefined ? !error && html`<${Loading} />` : children(data)}`;
}

const confirmation = new Store('');
let confirmationTimer = 0;

/** Confirms a change for some seconds. @param {string} text */
export function toast(text) {
  confirmation.set(text);
  clearTimeout(confirmationTimer);
  confirmationTimer = setTimeout(() => confirmation.set(''), 4000);
}

export function Toast() {
  const text = useStore(confirmation);
  return html`<div class="toasts" role="status">${text && html`<p class="toast"><${Icon} name="check" />${text}</p>`}</div>`;
}
