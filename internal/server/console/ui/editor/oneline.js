// JSON that is stored in one line is edited in its indented form. This module converts between the
// two forms. It changes only the space between tokens, so numbers and escapes keep their spelling.

import { indentJSON, isJSON } from './syntax.js';
import { lineEndsOf } from './values.js';

/**
 * Spreads JSON in one line over several. A byte order mark and a final line end remain. Returns
 * undefined for other text, and for JSON without parts.
 * @param {string} stored
 */
export function spread(stored) {
  const indented = indentJSON(stored);
  if (!indented?.includes('\n')) return undefined;
  const [lineEnd = '\n'] = lineEndsOf(stored);
  return stored.replace(stored.trim(), () => indented.replaceAll('\n', lineEnd));
}

/**
 * Returns the tokens of JSON, and the space before each one and at the end.
 * @param {string} json
 */
function split(json) {
  const parts = json.split(/("[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s"{}[\],:]+)/);
  return { gaps: parts.filter((_, i) => i % 2 === 0), tokens: parts.filter((_, i) => i % 2 === 1) };
}

/** Names the kind of the gap before a token. @param {string[]} tokens @param {number} i */
function placeOf(tokens, i) {
  const [before, after] = [tokens[i - 1], tokens[i]];
  if (before === undefined) return 'start';
  if (after === undefined) return 'end';
  if (after === ',' || after === ':') return `before ${after}`;
  if (before === ',' || before === ':') return `after ${before}`;
  if (before + after === '{}' || before + after === '[]') return 'empty';
  return before === '{' || after === '}' ? 'in object' : 'in list';
}

/**
 * Joins JSON into one line with the spacing of form. Invalid JSON remains as it is.
 * @param {string} text
 * @param {string} form The earlier value.
 */
export function joinLike(text, form) {
  if (!isJSON(text)) return text;
  const old = split(form);
  const { tokens } = split(text);
  const usual = new Map(old.gaps.map((gap, i) => [placeOf(old.tokens, i), gap]));
  const afterSeparator = usual.get('after ,') ?? usual.get('after :') ?? '';
  let sameAtEnd = 0;
  while (sameAtEnd < tokens.length && tokens.at(-1 - sameAtEnd) === old.tokens.at(-1 - sameAtEnd)) sameAtEnd++;
  /** @param {number} i */
  function gapBefore(i) {
    const place = placeOf(tokens, i);
    const oldIndex = i > tokens.length - sameAtEnd ? i + old.tokens.length - tokens.length : i;
    if (placeOf(old.tokens, oldIndex) === place) return old.gaps[oldIndex];
    return usual.get(place) ?? (place.startsWith('after') ? afterSeparator : '');
  }
  return tokens.map((token, i) => gapBefore(i) + token).join('') + old.gaps[old.tokens.length];
}
