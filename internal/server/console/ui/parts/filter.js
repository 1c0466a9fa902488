import { html } from '../lib/preact.js';
import { toBytes, toText } from '../core/bytes.js';
import { count, number } from '../core/format.js';
import { amend, route } from '../core/route.js';
import { valueOf } from './dialog.js';
import { Icon } from './icon.js';
import { Table } from './layout.js';

/** Returns the text of the filter in the URL. */
export const filterText = () => toText(route.value.params.filter ?? '') ?? '';

/** Reports whether one of the texts contains the filter. @param {(string | undefined)[]} texts */
export const passesFilter = (...texts) => texts.some((text) => text?.toLowerCase().includes(filterText().toLowerCase()));

/** A field that filters the rows of the current view. @param {{label: string}} props */
export function Filter({ label }) {
  const onInput = (/** @type {Event} */ event) => amend({ filter: toBytes(valueOf(event)) || undefined });
  return html`
    <label class="search"><${Icon} name="search" />
      <input type="search" aria-label=${label} placeholder=${label} value=${filterText()} onInput=${onInput} />
    </label>`;
}

/**
 * States how many entries of a list the filter and the limit hide.
 * @param {{noun: string, total: number, matching: number, limit: number}} props
 */
export const Hidden = ({ noun, total, matching, limit }) => (matching < total || matching > limit) && html`
  <p class="card-foot" role="status">
    ${matching < total && `The filter hides ${number(total - matching)} of ${count(total, noun)}. `}
    ${matching > limit && `${count(matching - limit, `more ${noun}`)}. Use the filter.`}
  </p>`;

/**
 * A table with the first of the rows that have passed a filter. total is their number before the
 * filter.
 * @param {{noun: string, total: number, rows: unknown[], limit?: number}} props The other
 *   properties are those of Table.
 */
export const FilteredTable = ({ noun, total, rows, limit = 500, ...table }) => html`
  <${Table} ...${table} rows=${rows.slice(0, limit)} /><${Hidden} ...${{ noun, total, limit }} matching=${rows.length} />`;

/** Reports whether the current view includes internal entries. */
export const showsInternal = () => route.value.params.internal !== undefined;

/** @param {{label: string}} props */
export const InternalSwitch = ({ label }) => html`
  <label class="check">
    <input type="checkbox" checked=${showsInternal()} onChange=${() => amend({ internal: showsInternal() ? undefined : '' })} />${label}
  </label>`;
