export { defaultKeymap, history, historyKeymap, invertedEffects } from '@codemirror/commands';
export { json } from '@codemirror/lang-json';
export { yaml } from '@codemirror/lang-yaml';
export { bracketMatching, HighlightStyle, syntaxHighlighting } from '@codemirror/language';
export { Chunk, diff, MergeView, unifiedMergeView } from '@codemirror/merge';
export { openSearchPanel, search, searchKeymap } from '@codemirror/search';
export { Compartment, EditorState, StateEffect, StateField, Text } from '@codemirror/state';
export { Decoration, EditorView, highlightSpecialChars, keymap, lineNumbers } from '@codemirror/view';
export { tags } from '@lezer/highlight';
