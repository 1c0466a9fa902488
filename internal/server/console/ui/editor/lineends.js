// The editor shows all line ends as LF, and no byte order mark. This module remembers them beside
// the text.

import * as cm from '../lib/codemirror.js';
import { plain } from './values.js';

/**
 * Each line has an entry in ends. The entry of the last line is used only when another line
 * follows.
 * @typedef {{bom: string, ends: string[]}} Layout
 */
/** @typedef {{fromA: number, toA: number, fromB: number, toB: number}} Change */

/** Limits the time to compare two large texts; the result is then less precise. */
export const diffConfig = { scanLimit: 5000, timeout: 500 };

/** @param {string} text A text with LF. */
export const docOf = (text) => cm.Text.of(text.split('\n'));

/** @param {string} stored @param {string} [lineEnd] For a text with one line. @returns {Layout} */
export function layoutOf(stored, lineEnd = '\n') {
  const ends = stored.match(/\r\n?|\n/g) ?? [];
  return { bom: stored[0] === '\ufeff' ? '\ufeff' : '', ends: [...ends, ends.at(-1) ?? lineEnd] };
}

/** Returns the text to store. @param {cm.Text} doc @param {Layout} layout */
function join(doc, { bom, ends }) {
  return bom + doc.toJSON().map((line, i) => {
    if (i === doc.lines - 1) return line;
    return line + (line === '' && ends[i - 1] === '\r' && ends[i] === '\n' ? '\r\n' : ends[i]); // CR and LF would be one line end
  }).join('');
}

/**
 * Returns the layout of b, a changed version of a. A line with the same text keeps its end, also if
 * it was replaced. Other lines get the end of the line in whose place they are.
 * @param {Layout} layout
 * @param {cm.Text} a
 * @param {cm.Text} b
 * @param {readonly Change[]} changes
 * @returns {Layout}
 */
function follow(layout, a, b, changes) {
  const lineAt = (/** @type {cm.Text} */ doc, /** @type {number} */ at) => doc.lineAt(Math.min(at, doc.length));
  /** @type {string[]} */
  const ends = [];
  let copied = 0; // lines of a
  for (let i = 0; i < changes.length; i++) {
    const [firstA, firstB] = [lineAt(a, changes[i].fromA).number, lineAt(b, changes[i].fromB).number];
    while (changes[i + 1] && changes[i + 1].fromA <= lineAt(a, changes[i].toA).to) i++;
    const [lastA, lastB] = [lineAt(a, changes[i].toA), lineAt(b, changes[i].toB)];
    if (firstA === lastA.number && firstB === lastB.number) continue;
    while (copied < firstA - 1) ends.push(layout.ends[copied++]);
    const untouched = lastA.from === changes[i].toA && lastB.from === changes[i].toB ? 1 : 0; // the last line
    /** @type {Map<string, string[]>} */
    const byText = new Map();
    for (let n = lastA.number - untouched; n >= firstA; n--) {
      const { text } = a.line(n);
      if (!byText.get(text)?.push(layout.ends[n - 1])) byText.set(text, [layout.ends[n - 1]]);
    }
    for (let n = firstB; n <= lastB.number - untouched; n++) {
      const place = n === lastB.number ? lastA.number : Math.min(firstA + n - firstB, lastA.number);
      ends.push(byText.get(b.line(n).text)?.pop() ?? layout.ends[place - 1]);
    }
    copied = lastA.number - untouched;
  }
  return ends.length + copied === 0 ? layout : { ...layout, ends: ends.concat(layout.ends.slice(copied)) };
}

/**
 * Is like follow, if the changes are unknown.
 * @param {string} stored
 * @param {cm.Text} doc
 * @param {string} [lineEnd]
 */
function adopt(stored, doc, lineEnd) {
  const before = docOf(plain(stored));
  return follow(layoutOf(stored, lineEnd), before, doc, cm.Chunk.build(before, doc, diffConfig));
}

/**
 * Returns a text with the line ends and the byte order mark of another version.
 * @param {string} text
 * @param {string} stored
 */
export const storedLike = (text, stored) => join(docOf(text), adopt(stored, docOf(text)));

/** @type {ReturnType<typeof cm.StateEffect.define<Layout>>} */
export const setLayout = cm.StateEffect.define();

/**
 * Returns the extensions that keep the layout of a text, and that report each change with the text
 * to store.
 * @param {Layout} initial
 * @param {string | undefined} theirs The other version in a merge view.
 * @param {(stored: string) => void} onText
 */
export function keepLayout(initial, theirs, onText) {
  const field = cm.StateField.define({
    create: () => initial,
    update(layout, tr) {
      const given = tr.effects.filter((effect) => effect.is(setLayout)).at(-1); // in an undo, the last one is the oldest
      if (given) return given.value;
      if (theirs !== undefined && tr.isUserEvent('revert')) return adopt(theirs, tr.newDoc, layout.ends[0]);
      /** @type {Change[]} */
      const changes = [];
      tr.changes.iterChangedRanges((fromA, toA, fromB, toB) => changes.push({ fromA, toA, fromB, toB }));
      return follow(layout, tr.startState.doc, tr.newDoc, changes);
    },
  });
  const changed = (/** @type {{docChanged: boolean, effects: readonly cm.StateEffect<unknown>[]}} */ tr) =>
    tr.docChanged || tr.effects.some((effect) => effect.is(setLayout));
  return [
    field, cm.EditorView.clipboardInputFilter.of(plain),
    cm.invertedEffects.of((tr) => (changed(tr) ? [setLayout.of(tr.startState.field(field))] : [])),
    cm.EditorView.updateListener.of(({ state, transactions }) => transactions.some(changed) && onText(join(state.doc, state.field(field)))),
  ];
}
