// Components that show, edit and compare text.

import * as cm from '../lib/codemirror.js';
import { html, useLayoutEffect, useMemo, useRef } from '../lib/preact.js';
import { Store, useStore } from '../core/store.js';
import { collapseUnchanged, common, editing, forgetHistory, language, mountIn, readOnly, setProblem } from './extensions.js';
import { diffConfig, docOf, keepLayout, layoutOf, setLayout } from './lineends.js';
import { indentJSON } from './syntax.js';
import { plain } from './values.js';

// Browsers never repeat a failed import, so the merge must be loaded before there is text to lose.
export { merge } from './merge.js';

const narrow = matchMedia('(max-width: 1100px)');

/** Is true if two texts do not fit side by side. */
const oneColumn = new Store(narrow.matches);
narrow.addEventListener('change', () => oneColumn.set(narrow.matches));

/** @typedef {import('./syntax.js').SyntaxProblem} SyntaxProblem */
/**
 * @typedef {object} CodeProps
 * @property {string} text As stored, like theirs and the argument of onText.
 * @property {string} [lineEnd] For new lines in a text with one line.
 * @property {Format} format
 * @property {string} label
 * @property {(text: string) => void} [onText]
 * @property {SyntaxProblem} [problem] With a position in the text as shown.
 * @property {string} [theirs]
 * @property {string} [original] The text that the user has started from.
 */

const languageSlot = new cm.Compartment();

/** @param {string} className @param {string} text @param {(event: MouseEvent) => void} onclick */
const takeButton = (className, text, onclick) =>
  Object.assign(document.createElement('button'), { type: 'button', className, textContent: text, title: 'Take their lines', onclick });

/**
 * CodeMirror handles only the event mousedown of this button, which the keyboard does not cause.
 */
function takeArrow() {
  const button = takeButton('cm-take', '→', ({ detail }) => {
    if (detail === 0) button.dispatchEvent(new MouseEvent('mousedown', { bubbles: true, cancelable: true }));
  });
  button.ariaLabel = button.title;
  return button;
}

/** Shows the lines of the other version above the own ones. @param {string} theirs */
const inlineMerge = (theirs) => cm.unifiedMergeView({
  original: docOf(plain(theirs)), diffConfig,
  mergeControls: (type, action) => (type === 'reject' ? takeButton('cm-take', 'Take their lines', action) : document.createElement('span')),
});

/**
 * @param {HTMLElement | null} host
 * @param {CodeProps} props
 * @param {(text: string) => void} onText
 */
function create(host, { text, lineEnd, format, label, onText: editable, theirs }, onText) {
  const mode = editable ? [editing, keepLayout(layoutOf(text, lineEnd), theirs, onText)] : readOnly;
  const config = { doc: plain(text), extensions: [common(label), languageSlot.of(language(format)), mode] };
  if (theirs === undefined || oneColumn.value) {
    if (theirs !== undefined) config.extensions.push(inlineMerge(theirs));
    const view = new cm.EditorView({ ...config, ...mountIn(host) });
    return { view, destroy: () => view.destroy() };
  }
  const merge = new cm.MergeView({
    a: { doc: plain(theirs), extensions: [common('Current value'), language(format), readOnly] }, b: config,
    revertControls: 'a-to-b', renderRevertControl: takeArrow, diffConfig, ...mountIn(host),
  });
  return { view: merge.b, destroy: () => merge.destroy() };
}

/** CodeMirror renders only a part of a line that is longer than this. */
const longLine = 4000;

/**
 * Lets Ctrl-F open the search of the editor if the page contains only a part of the text.
 * @param {{current: HTMLElement | null}} host @param {{current: cm.EditorView | null}} editor
 */
function useFind(host, editor) {
  useLayoutEffect(() => {
    /** @param {KeyboardEvent} event */
    function onKeyDown(event) {
      const view = editor.current;
      if (!view || event.defaultPrevented || !(event.ctrlKey || event.metaKey) || event.key.toLowerCase() !== 'f') return;
      const complete = view.state.doc.length <= Math.min(longLine, view.viewport.to - view.viewport.from);
      if (complete || document.querySelector('dialog')?.contains(host.current) === false) return;
      event.preventDefault();
      cm.openSearchPanel(view);
    }
    addEventListener('keydown', onKeyDown);
    return () => removeEventListener('keydown', onKeyDown);
  }, []);
}

/**
 * Shows text. With onText, the user can change it. With theirs, it also shows this other version.
 * @param {CodeProps} props
 */
export function Code(props) {
  const { text, lineEnd, format, onText, problem, theirs, original } = props;
  const host = useRef(/** @type {HTMLElement | null} */ (null));
  const editor = useRef(/** @type {cm.EditorView | null} */ (null));
  const latest = useRef(props);
  const known = useRef(text); // the text in the editor
  const knownOriginal = useRef(original);
  const inline = useStore(oneColumn) && theirs !== undefined;
  latest.current = props;
  useFind(host, editor);
  useLayoutEffect(() => {
    known.current = text;
    const { view, destroy } = create(host.current, props, (changed) => {
      if (changed !== known.current) latest.current.onText?.(known.current = changed);
    });
    editor.current = view;
    if (onText && !(document.activeElement instanceof HTMLInputElement)) view.focus();
    host.current?.closest('.editor')?.scrollIntoView({ block: 'nearest' }); // in a low window
    return destroy;
  }, [Boolean(onText), theirs, inline]);
  useLayoutEffect(() => {
    const isForeign = original !== knownOriginal.current;
    knownOriginal.current = original;
    if (text === known.current) return;
    const [before, after] = [editor.current?.state.doc.toString() ?? '', plain(text)];
    const changes = cm.diff(before, after, diffConfig).map((c) => ({ from: c.fromA, to: c.toA, insert: after.slice(c.fromB, c.toB) }));
    known.current = text;
    editor.current?.dispatch({ changes, effects: setLayout.of(layoutOf(text, lineEnd)) }); // keeps the cursor and the scroll position
    if (isForeign && editor.current) forgetHistory(editor.current); // Ctrl-Z must not revert the change of another client
  }, [text, original]);
  useLayoutEffect(() => {
    const view = editor.current;
    if (view && languageSlot.get(view.state) !== language(format)) view.dispatch({ effects: languageSlot.reconfigure(language(format)) });
  }, [format]);
  useLayoutEffect(() => editor.current?.dispatch({ effects: setProblem.of(problem) }), [problem, theirs, inline]);
  return html`<div class="code ${theirs === undefined ? '' : 'merge'}" ref=${host}></div>`;
}

/**
 * Indents JSON that has a single line, unless this would hide the only difference.
 * @param {string[]} texts
 * @param {Format} format
 */
function comparable(texts, format) {
  const indented = texts.map((text) => (format === 'json' && indentJSON(text)) || text);
  const lineByLine = indented.every((text) => text === '' || text.trim().includes('\n'));
  return lineByLine && indented[0] !== indented[1] ? indented : texts;
}

/**
 * Shows the changes between two texts, and folds the other lines.
 * @param {{before: string, after: string, format: Format}} props
 */
export function Diff({ before, after, format }) {
  const host = useRef(/** @type {HTMLElement | null} */ (null));
  const editor = useRef(/** @type {cm.EditorView | null} */ (null));
  const texts = useMemo(() => comparable([before, after], format), [before, after, format]);
  useFind(host, editor);
  const whole = before === '' ? 'added' : after === '' ? 'removed' : ''; // an empty text would count as one changed line
  useLayoutEffect(() => {
    const [old, changed] = texts.map((text) => text.replaceAll('\r', '␍')); // CodeMirror marks nothing in removed lines
    const original = docOf(old);
    const merge = whole ? [] : cm.unifiedMergeView({ original, mergeControls: false, diffConfig, collapseUnchanged });
    const extensions = [common('Difference'), language(format), readOnly, merge];
    const view = new cm.EditorView({ doc: changed || old, extensions, ...mountIn(host.current) });
    editor.current = view;
    return () => view.destroy();
  }, [texts]);
  return html`
    <div class="code diff ${whole}" ref=${host}></div>
    ${(texts[0] !== before || texts[1] !== after) && html`<p class="muted small">JSON in a single line is shown indented.</p>`}`;
}
