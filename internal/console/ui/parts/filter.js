import { html } from '../lib/preact.js';
import { toBytes, toText } from '../core/bytes.js';
import { amend, route } from '../core/route.js';
import { valueOf } from './dialog.js';
import { Icon } from './icon.js';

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
