// The filters of the history, which are parameters of the address.

import { html, useLayoutEffect, useState } from '../../lib/preact.js';
import { memberTime } from '../../core/api.js';
import { show, toBytes, toText } from '../../core/bytes.js';
import { go, link } from '../../core/route.js';
import { parsePastTime } from '../../core/times.js';
import { Field } from '../../parts/dialog.js';
import { NameWarning } from '../../parts/names.js';

/** @typedef {Record<string, Bytes | undefined>} Filters */

const fields = [
  { name: 'prefix', label: 'Prefix', placeholder: 'app/' }, { name: 'author', label: 'Author', placeholder: 'User or token' },
  { name: 'since', label: 'Since', placeholder: '1d12h or 2026-01-31 12:00' }, { name: 'until', label: 'Until', placeholder: 'Now' },
];

/** @param {Bytes} bytes */
const textOf = (bytes = '') => toText(bytes) ?? show(bytes);

/** @param {Filters} filters @returns {Record<string, ReturnType<typeof parsePastTime>>} */
export function periodOf(filters) {
  const now = memberTime();
  const [since, until] = [filters.since, filters.until].map((bytes) => parsePastTime(textOf(bytes), now));
  return { since, until: since.time && until.time && until.time < since.time ? { problem: 'This time is before Since.' } : until };
}

/** @param {{params: Filters, onlyPrefix: boolean}} props */
export function FilterForm({ params, onlyPrefix }) {
  const [typed, setTyped] = useState(/** @type {Filters} */ ({}));
  useLayoutEffect(() => setTyped({}), fields.map(({ name }) => params[name]));
  const next = { ...params, ...typed };
  const period = periodOf(next);
  const shown = onlyPrefix ? fields.slice(0, 1) : fields;
  const pending = shown.some(({ name }) => next[name] !== params[name]);
  const cleared = { ...params, ...Object.fromEntries(shown.map(({ name }) => [name, undefined])) };
  return html`
    <form class="filters" role="search" onSubmit=${(/** @type {Event} */ event) => { event.preventDefault(); go(link('history', next)); }}>
      ${shown.map(({ name, ...field }) => html`
        <${Field} ...${field} value=${textOf(next[name])} note=${period[name]?.note} problem=${period[name]?.problem}
          onValue=${(/** @type {string} */ text) => setTyped({ ...typed, [name]: toBytes(text) || undefined })} />`)}
      <span class="filter-buttons">
        <button class=${pending ? 'primary' : ''}>Apply</button>
        ${shown.some(({ name }) => params[name]) && html`<a class="button" href=${link('history', cleared)}>Clear</a>`}
      </span>
    </form>
    <${NameWarning} name=${toText(params.prefix ?? '') ?? ''} prefix /><${NameWarning} name=${textOf(params.author)} />`;
}
