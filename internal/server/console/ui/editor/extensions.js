// The configuration of CodeMirror. The colours are variables of style/base.css.

import * as cm from '../lib/codemirror.js';

const { tags } = cm;

const colors = cm.HighlightStyle.define([
  { tag: tags.propertyName, color: 'var(--code-name)' },
  { tag: [tags.string, tags.content], color: 'var(--code-text)' },
  { tag: [tags.number, tags.bool, tags.null, tags.labelName, tags.typeName], color: 'var(--code-number)' },
  { tag: [tags.comment, tags.meta], color: 'var(--muted)' },
]);

const theme = cm.EditorView.theme({
  '&': { height: '100%', color: 'var(--text)' },
  '&.cm-focused': { outline: 'none' },
  '.cm-scroller': { font: '12.5px/1.6 var(--mono)' },
  '.cm-content': { padding: '8px 0', caretColor: 'var(--text)' },
  '.cm-line': { padding: '0 12px 0 8px' },
  '.cm-gutters': { background: 'transparent', border: 'none', color: 'var(--muted)' },
  '.cm-lineNumbers .cm-gutterElement': { minWidth: '36px', padding: '0 8px' },
  '.cm-specialChar': { color: 'var(--bad)' },
  '.cm-problemLine': { boxShadow: 'inset 3px 0 var(--bad)' },
  '.cm-problem': { textDecoration: 'underline wavy var(--bad)' },
  '.cm-panels': { background: 'var(--sunken)', color: 'var(--text)', borderColor: 'var(--line)' },
  '.cm-panels .cm-button, .cm-panels .cm-textfield': { background: 'var(--surface)', color: 'inherit', border: '1px solid var(--line)' },
  '&.cm-merge-b .cm-changedLine': { background: 'var(--good-soft)' },
  '&.cm-merge-a .cm-changedLine, .cm-deletedChunk': { background: 'var(--bad-soft)' },
  '.cm-deletedChunk': { padding: '0 12px 0 8px' },
  '&.cm-editor .cm-deletedChunk .cm-chunkButtons': { position: 'static', padding: '4px 0 2px' },
  '.cm-deletedLine del': { textDecoration: 'none' },
  '&.cm-merge-b .cm-changedText': { background: 'var(--inserted)', boxShadow: '0 2px var(--good)', fontWeight: '700' },
  '&.cm-merge-a .cm-changedText, &.cm-merge-b .cm-deletedChunk .cm-deletedText': {
    background: 'var(--deleted)', boxShadow: '0 2px var(--bad)', fontWeight: '700',
  },
  '&.cm-editor .cm-collapsedLines': { background: 'var(--sunken)', color: 'var(--muted)', padding: '2px 8px' },
  '&.cm-editor .cm-collapsedLines:before, &.cm-editor .cm-collapsedLines:after': { content: 'none' }, // many fonts lack the glyph
});

const languages = { text: [], json: cm.json(), yaml: cm.yaml() };

/** @param {Format} format */
export const language = (format) => languages[format];

/** The extensions of all editors and viewers. @param {string} label */
export const common = (label) => [
  theme, cm.syntaxHighlighting(colors), cm.lineNumbers(), cm.highlightSpecialChars(), cm.EditorView.lineWrapping,
  cm.EditorState.lineSeparator.of('\n'),
  cm.EditorView.contentAttributes.of({ 'aria-label': label, tabindex: '0' }),
  cm.search({ top: true }), cm.keymap.of(cm.searchKeymap),
];

export const readOnly = [cm.EditorState.readOnly.of(true), cm.EditorView.editable.of(false)];

/**
 * @type {ReturnType<typeof cm.StateEffect.define<import('./syntax.js').SyntaxProblem | undefined>>}
 */
export const setProblem = cm.StateEffect.define();

/** Marks the line and the character of a syntax error. */
const problemMarks = cm.StateField.define({
  create: () => cm.Decoration.none,
  update(marks, { effects, changes, newDoc }) {
    const effect = effects.find((one) => one.is(setProblem));
    if (!effect) return marks.map(changes);
    const to = Math.min((effect.value?.at ?? -1) + 1, newDoc.length);
    return cm.Decoration.set(to < 1 ? [] : [
      cm.Decoration.line({ class: 'cm-problemLine' }).range(newDoc.lineAt(to - 1).from),
      cm.Decoration.mark({ class: 'cm-problem', attributes: { title: effect.value?.message ?? '' } }).range(to - 1, to),
    ], true);
  },
  provide: (field) => cm.EditorView.decorations.from(field),
});

const historySlot = new cm.Compartment();

/** Empties the history of Ctrl-Z. @param {cm.EditorView} view */
export function forgetHistory(view) {
  view.dispatch({ effects: historySlot.reconfigure([]) });
  view.dispatch({ effects: historySlot.reconfigure(cm.history()) });
}

/** The extensions for changing text. The tab key is not bound, so that it moves the focus. */
export const editing = [
  problemMarks, historySlot.of(cm.history()), cm.bracketMatching(),
  cm.keymap.of([...cm.defaultKeymap.filter(({ key }) => key !== 'Mod-Enter'), ...cm.historyKeymap]),
];

export const collapseUnchanged = { margin: 3, minSize: 4 };

/** The arrows of the merge view are outside of both editors, where a theme has no effect. */
const buttonStyle = new CSSStyleSheet();
buttonStyle.replaceSync(`
  button.cm-take { font: 500 12px/18px Inter, system-ui, sans-serif; cursor: pointer; }
  :host :is(.cm-merge-revert, .cm-editor .cm-deletedChunk) button.cm-take {
    padding: 0 6px; border: 1px solid var(--edge); border-radius: 4px; background: var(--surface); color: var(--text);
  }
  :host .cm-merge-revert { width: 28px; }
  :host .cm-merge-revert button.cm-take { margin-top: 8px; }`);

/**
 * Returns the place for an editor in an element. In a shadow root, CodeMirror needs no style
 * element, which the Content Security Policy forbids.
 * @param {HTMLElement | null} host
 */
export function mountIn(host) {
  const element = /** @type {HTMLElement} */ (host);
  const root = element.shadowRoot ?? element.attachShadow({ mode: 'open' });
  if (!root.adoptedStyleSheets.includes(buttonStyle)) root.adoptedStyleSheets = [...root.adoptedStyleSheets, buttonStyle];
  return { root, parent: root };
}
