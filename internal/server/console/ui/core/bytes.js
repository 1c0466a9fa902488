// Conversions between bytes, text and the encodings of the API.

const strictDecoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** @param {Uint8Array} array @returns {Bytes} */
function fromArray(array) {
  let out = '';
  for (let at = 0; at < array.length; at += 8192) out += String.fromCharCode(...array.subarray(at, at + 8192));
  return out;
}

/** @param {Bytes} bytes */
export function toArray(bytes) {
  const array = new Uint8Array(bytes.length);
  for (let i = 0; i < bytes.length; i++) array[i] = bytes.charCodeAt(i);
  return array;
}

/** @param {string} text @returns {Bytes} */
export const toBytes = (text) => (/^[ -~]*$/.test(text) ? text : fromArray(new TextEncoder().encode(text)));

/** Returns undefined unless the bytes are valid UTF-8. @param {Bytes} bytes */
export function toText(bytes) {
  try {
    return /^[ -~]*$/.test(bytes) ? bytes : strictDecoder.decode(toArray(bytes));
  } catch {
    return undefined;
  }
}

/** @param {string} character @param {number} [digits] */
export const hex = (character, digits = 2) => (character.codePointAt(0) ?? 0).toString(16).padStart(digits, '0');

/**
 * Characters that are invisible, that look like a space, or that change the order of the text
 * around them.
 */
export const invisible = /(?! )[\p{Cc}\p{Cf}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]/gu;

/** @param {string} character */
const escaped = (character) => (character < '\x80' ? `\\x${hex(character)}` : `\\u{${hex(character)}}`);

/**
 * Escapes letters that look like others: those outside of the normal form NFC, and those of a
 * second alphabet.
 * @param {string} word
 */
function unmistakable(word) {
  if (word !== word.normalize()) return word.replace(/[^ -~]/gu, escaped);
  return /[a-z]/i.test(word) ? word.replace(/[\p{Script=Cyrillic}\p{Script=Greek}]/gu, escaped) : word;
}

/**
 * Returns a name for display, with escapes that make different names look different.
 * @param {string} text
 */
export const showText = (text) => text.replace(/\\(?=x[\da-f]{2}|u\{)|^ | $|(?<= ) /g, escaped)
  .replace(/[\p{L}\p{M}]+/gu, unmistakable).replace(invisible, escaped);

/** Is like showText for a key, which can contain invalid bytes. @param {Bytes} bytes */
export function show(bytes) {
  const text = toText(bytes);
  return text === undefined ? bytes.replace(/[^!-~]|\\/g, (c) => `\\x${hex(c)}`) : showText(text);
}

/**
 * Returns the bytes in the JSON field NAME or NAME_base64.
 * @param {object} object @param {string} name @returns {Bytes}
 */
export function field(object, name) {
  const fields = /** @type {Record<string, string | undefined>} */ (object);
  return atob(fields[`${name}_base64`] ?? '') || toBytes(fields[name] ?? '');
}

/**
 * Is the inverse of field.
 * @param {string} name
 * @param {Bytes} bytes
 * @returns {Record<string, string>}
 */
export function toField(name, bytes) {
  const text = toText(bytes);
  return text === undefined ? { [`${name}_base64`]: btoa(bytes) } : { [name]: text };
}

/**
 * Returns the first key after all keys with a prefix, or '\0' if there is none.
 * @param {Bytes} prefix
 */
export function prefixEnd(prefix) {
  let last = prefix.length - 1;
  while (last >= 0 && prefix[last] === '\xff') last--;
  return last < 0 ? '\0' : prefix.slice(0, last) + String.fromCharCode(prefix.charCodeAt(last) + 1);
}

/** @param {Bytes} bytes */
export const percentEncode = (bytes) => bytes.replace(/[^\w.~/-]/g, (c) => `%${hex(c).toUpperCase()}`);

/**
 * Returns a query with its question mark, or ''. It omits parameters that are undefined or false.
 * @param {Params} params
 */
export function queryOf(params) {
  const pairs = Object.entries(params).flatMap(([name, value]) => {
    if (value === undefined || value === false) return [];
    return value === true ? [name] : [value].flat().map((one) => `${name}=${percentEncode(String(one))}`);
  });
  return pairs.length > 0 ? `?${pairs.join('&')}` : '';
}
