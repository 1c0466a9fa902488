// Rules for showing values.

import { hex, toText } from '../core/bytes.js';

/** The console shows and edits values up to this size. */
export const maxShownBytes = 2 << 20;

/**
 * Returns a stored text as the editor shows it: with LF, and without a byte order mark.
 * @param {string} stored
 */
export const plain = (stored) => stored.replace(/^\ufeff/, '').replace(/\r\n?/g, '\n');

/** Returns the kinds of line ends in a text. @param {string} stored */
export const lineEndsOf = (stored) => [...new Set(stored.match(/\r\n?|\n/g))];

/**
 * Returns the text of a value in both forms, or undefined for binary data.
 * @param {Bytes | undefined} value
 */
export function editable(value) {
  const stored = value === undefined || value.includes('\0') ? undefined : toText(value);
  return stored === undefined ? undefined : { stored, text: plain(stored) };
}

/** Returns the first 4 KiB in the format of hexdump -C. @param {Bytes} value */
export function hexDump(value) {
  return (value.slice(0, 4096).match(/.{1,16}/gs) ?? []).map((line, i) => {
    const digits = [...line].map((byte) => hex(byte)).join(' ').padEnd(47);
    return `${(i * 16).toString(16).padStart(8, '0')}  ${digits}  ${line.replace(/[^ -~]/g, '.')}`;
  }).join('\n');
}
