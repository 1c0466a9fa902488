// The frame of a view, and its cards and tables.

import { html } from '../lib/preact.js';
import { number } from '../core/format.js';
import { liveState } from '../core/live.js';
import { useStore } from '../core/store.js';
import { Commands } from './copy.js';
import { Badge, State } from './notices.js';
import { TerminalSetup } from './terminal.js';

/** The commands of all views remain open until the person folds them again. */
let showsCommands = false;

/** @param {Event} event */
function rememberCommands(event) {
  showsCommands = /** @type {HTMLDetailsElement} */ (event.currentTarget).open;
}

function LiveState() {
  const state = useStore(liveState);
  if (state === 'off') return null;
  const words = { live: 'Live', polling: 'Updates every 3 s', lost: 'Reconnecting' };
  return html`<span class="muted small"><${State} tone=${state === 'lost' ? 'warn' : 'good'}>${words[state]}<//></span>`;
}

/**
 * partial means that the permissions of the caller can hide entries.
 * @param {{title: string, actions?: Children, equivalent: Equivalent, fill?: boolean, partial?:
 *   boolean, children: Children}} props
 */
export const Page = ({ title, actions, equivalent, fill, partial, children }) => html`
  <header class="page-head">
    <h1>${title}</h1><${LiveState} />${partial && html`<${Badge}>Only entries that you may read<//>`}
    <div class="actions">${actions}</div>
  </header>
  <div class=${fill ? 'page-body fill' : 'page-body stack'} tabindex=${fill ? undefined : 0}>${children}</div>
  <footer class="page-foot">
    <${Commands} ...${equivalent} open=${showsCommands} onToggle=${rememberCommands}><${TerminalSetup} /><//>
  </footer>`;

/** @param {{title: Children, note?: Children, actions?: Children, children: Children}} props */
export const Card = ({ title, note, actions, children }) => html`
  <section class="card">
    <header><h2>${title}</h2>${note && html`<span class="muted">${note}</span>`}<div class="actions">${actions}</div></header>
    ${children}
  </section>`;

/**
 * @template T
 * @typedef {object} Column
 * @property {string} name An empty name marks the column of the buttons.
 * @property {(row: T) => Children} cell
 * @property {string} [kind] CSS classes, such as number.
 */

/**
 * A table. On a narrow screen, each row is a block with the names of the columns.
 * @template T
 * @param {{columns: Column<T>[], rows: T[], id: (row: T) => string, kind?: string}} props
 */
export function Table({ columns, rows, id, kind }) {
  const classOf = (/** @type {Column<T>} */ column) => (column.name ? column.kind : 'buttons');
  const head = columns.map((column) => html`
    <th scope="col" class=${classOf(column)}>${column.name || html`<span class="unseen">Actions</span>`}</th>`);
  const cells = (/** @type {T} */ row) => columns.map((column) => html`
    <td class=${classOf(column)} data-name=${column.name}>${column.cell(row)}</td>`);
  return html`
    <table class=${kind}>
      <thead><tr>${head}</tr></thead>
      <tbody>${rows.map((row) => html`<tr key=${id(row)}>${cells(row)}</tr>`)}</tbody>
    </table>`;
}

/**
 * Links to the parts of a view.
 * @param {{label: string, tabs: {name: string, href: string, current: boolean, count?: number,
 *   tone?: Tone}[]}} props
 */
export const Tabs = ({ label, tabs }) => html`
  <nav class="tabs" aria-label=${label}>
    ${tabs.map(({ name, href, current, count, tone }) => html`
      <a href=${href} aria-current=${current ? 'page' : undefined}>
        ${name}${count !== undefined && html` <${Badge} tone=${count > 0 ? tone : 'plain'}>${number(count)}<//>`}
      </a>`)}
  </nav>`;
