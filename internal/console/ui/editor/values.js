// Rules for showing values.

import { hex, toText } from '../core/bytes.js';

/** The console shows and edits values up to this size. */
export const maxShownBytes = 2 << 20;

/** Reports whether the name suggests a secret, whose value remains hidden until a click. @param {Bytes} key */
export const looksSecret = (key) => /passw(or)?d|secret|token|credential|private[-_.]?key|api[-_.]?key/i.test(key);

/**
 * Returns the text of a value for the editor, or undefined for binary data. If all lines end with
 * CRLF, the text has LF instead, and crlf is true.
 * @param {Bytes | undefined} value
 */
export function editable(value) {
  const text = value === undefined || value.includes('\0') ? undefined : toText(value);
  if (text === undefined) return undefined;
  const crlf = text.includes('\r\n') && !/(?<!\r)\n/.test(text);
  return { text: crlf ? text.replaceAll('\r\n', '\n') : text, crlf };
}

/** Returns the first 4 KiB in the format of hexdump -C. @param {Bytes} value */
export function hexDump(value) {
  return (value.slice(0, 4096).match(/.{1,16}/gs) ?? []).map((line, i) => {
    const digits = [...line].map((byte) => hex(byte)).join(' ').padEnd(47);
    return `${(i * 16).toString(16).padStart(8, '0')}  ${digits}  ${line.replace(/[^ -~]/g, '.')}`;
  }).join('\n');
}
