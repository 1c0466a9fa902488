// A list of keys and folders that renders only its visible rows.

import { html, useLayoutEffect, useRef, useState } from '../../lib/preact.js';
import { number, size } from '../../core/format.js';
import { useStore } from '../../core/store.js';
import { Icon } from '../../parts/icon.js';
import { drafts } from './drafts.js';

/** @typedef {import('./treemodel.js').Row} Row */

const rowHeight = 28; // as in style/views.css
const margin = 8;

/** @param {Row} row */
export const idOf = (row) => `${row.kind}:${row.name}`;

/** @param {{row: Row, unsaved: boolean}} props */
function RowContent({ row: { kind, label, item }, unsaved }) {
  if (kind === 'loading' || kind === 'skipped') {
    return html`<span class="muted">${kind === 'loading' ? 'Loading…' : 'Show skipped keys'}</span>`;
  }
  return html`
    <span class="twisty">${kind === 'folder' && html`<${Icon} name="chevron" />`}</span>
    <${Icon} name=${kind === 'folder' ? 'folder' : 'file'} />
    <span class="grow cut" title=${label}>${label}</span>
    ${unsaved && html`<span class="dot warn" role="img" aria-label="unsaved"></span>`}
    ${item?.count !== undefined && html`
      <span class="row-count">${number(item.count)}<span class="unseen"> ${item.count === 1 ? 'key' : 'keys'}</span></span>`}
    <span class="row-size">${item?.value_bytes !== undefined && size(item.value_bytes)}</span>`;
}

/**
 * Returns the row to which a key of the keyboard moves, as in the tree pattern of WAI-ARIA.
 * @param {string} key @param {Row[]} rows @param {number} at
 */
function targetOf(key, rows, at) {
  const parent = () => rows.findLastIndex((row, i) => i < at && row.depth < rows[at].depth);
  /** @type {Record<string, (() => number) | undefined>} */
  const moves = {
    ArrowDown: () => at + 1, ArrowUp: () => at - 1, PageDown: () => at + 15, PageUp: () => at - 15, Home: () => 0, End: () => Infinity,
    ArrowRight: () => (rows[at].open ? at + 1 : at), ArrowLeft: () => (parent() < 0 ? at : parent()),
  };
  const move = moves[key];
  return move && rows[Math.max(0, Math.min(rows.length - 1, move()))];
}

/**
 * @typedef {object} RowListProps
 * @property {string} label
 * @property {Row[]} rows At least one.
 * @property {string} selected The ID of a row.
 * @property {{id: string} | undefined} focus Each new object scrolls to this row.
 * @property {Set<Bytes>} [changed]
 * @property {(row: Row) => void} onChoose
 * @property {(row: Row, open: boolean) => void} [onOpen]
 * @property {(rows: Row[]) => void} [onVisible]
 */

/** @param {RowListProps} props */
export function RowList({ label, rows, selected, focus, changed, onChoose, onOpen, onVisible }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const [top, setTop] = useState(0);
  const [cursor, setCursor] = useState('');
  const unsaved = useStore(drafts);
  const first = Math.max(0, Math.min(Math.floor(top / rowHeight), rows.length) - margin);
  const shown = rows.slice(first, first + Math.ceil(screen.height / rowHeight) + 2 * margin);
  /** @param {string} id @param {boolean} center */
  function moveTo(id, center) {
    const [list, y] = [element.current, rows.findIndex((row) => idOf(row) === id) * rowHeight];
    if (!list || y < 0) return;
    setCursor(id);
    const least = y + rowHeight - list.clientHeight;
    if (list.scrollTop > y || list.scrollTop < least) {
      list.scrollTop = center ? (y + least) / 2 : Math.max(least, Math.min(y, list.scrollTop));
    }
  }
  useLayoutEffect(() => focus && moveTo(focus.id, true), [focus]);
  useLayoutEffect(() => onVisible?.(shown), [rows, first]);
  /** @param {KeyboardEvent} event */
  function onKeyDown(event) {
    const at = rows.findIndex((row) => idOf(row) === cursor);
    const row = rows[Math.max(0, at)];
    const target = targetOf(event.key, rows, Math.max(0, at));
    if (event.altKey || event.metaKey) return;
    if (event.key === 'Enter' || event.key === ' ') onChoose(row);
    else if (row.kind === 'folder' && event.key === (row.open ? 'ArrowLeft' : 'ArrowRight')) onOpen?.(row, !row.open);
    else if (target) moveTo(idOf(at < 0 ? row : target), false);
    else return;
    event.preventDefault();
  }
  const active = shown.findIndex((row) => idOf(row) === cursor);
  return html`
    <div class="rows" ref=${element} role="tree" aria-label=${label} tabindex="0"
      aria-activedescendant=${active < 0 ? undefined : `row-${first + active}`}
      onScroll=${() => setTop(element.current?.scrollTop ?? 0)} onKeyDown=${onKeyDown} onFocus=${() => cursor || setCursor(idOf(shown[0]))}>
      <div role="none" style=${{ height: `${rows.length * rowHeight}px`, paddingTop: `${first * rowHeight}px` }}>
        ${shown.map((row, i) => html`
          <div key=${idOf(row)} id="row-${first + i}" role="treeitem" aria-level=${row.depth + 1} aria-selected=${idOf(row) === selected}
            aria-expanded=${row.kind === 'folder' ? Boolean(row.open) : undefined}
            style=${{ paddingLeft: `${6 + Math.min(row.depth, 10) * 16}px` }}
            class="row ${i === active ? 'cursor' : ''} ${changed?.has(row.name) ? 'changed' : ''}"
            onClick=${() => { setCursor(idOf(row)); onChoose(row); }}>
            <${RowContent} row=${row} unsaved=${row.kind === 'key' && unsaved.has(row.name)} />
          </div>`)}
      </div>
    </div>`;
}
