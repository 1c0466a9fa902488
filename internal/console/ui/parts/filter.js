import { html } from '../lib/preact.js';
import { toBytes, toText } from '../core/bytes.js';
import { link, route } from '../core/route.js';
import { valueOf } from './dialog.js';
import { Icon } from './icon.js';

/** Returns the text of the filter in the URL. */
export const filterText = () => toText(route.value.params.filter ?? '') ?? '';

/** Reports whether one of the texts contains the filter. @param {(string | undefined)[]} texts */
export const passesFilter = (...texts) => texts.some((text) => text?.toLowerCase().includes(filterText().toLowerCase()));

/** A field that filters the rows of the current view. @param {{label: string}} props */
export function Filter({ label }) {
  /** @param {Event} event */
  function onInput(event) {
    const { view, params } = route.value;
    const next = { ...params, filter: toBytes(valueOf(event)) || undefined };
    history.replaceState(null, '', link(view, next));
    route.set({ view, params: next });
  }
  return html`
    <label class="search"><${Icon} name="search" />
      <input type="search" aria-label=${label} placeholder=${label} value=${filterText()} onInput=${onInput} />
    </label>`;
}
