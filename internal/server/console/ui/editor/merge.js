import { Chunk } from '../lib/codemirror.js';
import { diffConfig, docOf, storedLike } from './lineends.js';
import { plain } from './values.js';

/**
 * Returns the runs of lines that differ, with their positions in base. Both texts end with a line
 * break.
 */
function editsOf(/** @type {string} */ base, /** @type {string} */ changed) {
  return Chunk.build(docOf(base), docOf(changed), diffConfig)
    .map((chunk) => ({ from: chunk.fromA, to: chunk.toA, insert: changed.slice(chunk.fromB, chunk.toB) }));
}

/**
 * Combines two changed versions of a stored text. If both have changed the same lines, the result
 * contains those of mine. It has the line ends and the byte order mark of theirs.
 * @param {string} base @param {string} mine @param {string} theirs
 */
export function merge(base, mine, theirs) {
  if (theirs === base) return { text: mine, conflicts: 0 };
  const { text, conflicts } = mergeLines(plain(base), plain(mine), plain(theirs));
  return { text: storedLike(text, theirs), conflicts };
}

/** @param {string} base @param {string} mine @param {string} theirs */
function mergeLines(base, mine, theirs) {
  const end = '\n\0\n'; // an unchanged last line, so that no edit reaches the end of the text
  const own = editsOf(base + end, mine + end);
  let conflicts = 0;
  const accepted = editsOf(base + end, theirs + end).filter((edit) => {
    const rival = own.find((other) => other.from === edit.from || (other.from < edit.to && edit.from < other.to));
    if (rival && (rival.from !== edit.from || rival.to !== edit.to || rival.insert !== edit.insert)) conflicts++;
    return !rival;
  });
  let [text, at] = ['', 0];
  for (const edit of [...own, ...accepted].sort((a, b) => a.from - b.from)) {
    text += (base + end).slice(at, edit.from) + edit.insert;
    at = edit.to;
  }
  text += (base + end).slice(at);
  return text.endsWith(end) ? { text: text.slice(0, -end.length), conflicts } : { text: mine, conflicts: Math.max(1, conflicts) };
}
