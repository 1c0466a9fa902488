// Parses the files of the export, of 'concord dump -o jsonl' and of 'concord get -o jsonl'.

import { field, toField } from '../../core/bytes.js';
import { repeatedField } from '../../editor/syntax.js';

/** @typedef {{key: Bytes, value: Bytes, ttl?: string, lease?: string, repeated?: boolean}} Line */

const textFields = ['key', 'key_base64', 'value', 'value_base64', 'lease'];
const numberFields = ['ttl_ms', 'create_revision', 'mod_revision', 'version'];

/**
 * Decodes UTF-8 or UTF-16, with or without a byte order mark. The first character of the file is
 * ASCII.
 * @param {Uint8Array} bytes
 */
function decode(bytes) {
  const [first, second] = bytes;
  const encoding = first === 0xff || second === 0 ? 'utf-16le' : first === 0xfe || first === 0 ? 'utf-16be' : 'utf-8';
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch {
    throw new Error('the file is not in UTF-8 or UTF-16; save it as UTF-8');
  }
}

/** @param {string} text @returns {Line} */
function parseLine(text) {
  const line = JSON.parse(text);
  if (typeof line !== 'object' || line === null || Array.isArray(line)) throw new Error('the line is not a JSON object');
  for (const [name, value] of Object.entries(line)) {
    if (![...textFields, ...numberFields].includes(name)) throw new Error(`unknown field "${name}"`);
    // JavaScript would round the large numbers in other JSON values.
    if (name === 'value' && typeof value !== 'string') throw new Error("the value is not in quotes; 'concord load' accepts such values");
    if (textFields.includes(name) ? typeof value !== 'string' || /\p{Cs}/u.test(value) : !Number.isSafeInteger(value) || value < 0) {
      throw new Error(`invalid field "${name}"`);
    }
  }
  const repeated = repeatedField(text);
  if (repeated) throw new Error(repeated.message);
  if (line.ttl_ms === 0) throw new Error('the field "ttl_ms" is 0; omit it for a permanent key');
  for (const name of ['key', 'value']) {
    if (name in line === `${name}_base64` in line) throw new Error(`the line needs either "${name}" or "${name}_base64"`);
  }
  const key = field(line, 'key');
  if (key === '') throw new Error('the key is empty');
  return { key, value: field(line, 'value'), ttl: line.ttl_ms ? `${line.ttl_ms}ms` : undefined, lease: line.lease || undefined };
}

/** Names the command for a file in another format. @param {string} content */
function checkFormat(content) {
  const first = content.split(/[\r\n]/).map((line) => line.trim()).find((line) => line !== '' && line[0] !== '#');
  if (first?.[0] === '[') {
    throw new Error("the file is not in JSON lines; import the output of 'consul kv export' with 'concord load FILE'");
  }
  if (first && !/^\{./.test(first)) {
    throw new Error("the file is not in JSON lines; import a document in JSON or YAML with 'concord apply'");
  }
}

/**
 * Returns the last line of each key. An error names the first invalid line.
 * @param {Uint8Array} bytes
 */
export function parseLines(bytes) {
  /** @type {Map<Bytes, Line>} */
  const lines = new Map();
  const content = decode(bytes);
  checkFormat(content);
  content.split(/\r\n?|\n/).forEach((text, i) => {
    if (/^\s*(#|$)/.test(text)) return;
    try {
      const line = parseLine(text);
      lines.set(line.key, { ...line, repeated: lines.has(line.key) });
    } catch (error) {
      throw new Error(`line ${i + 1}: ${/** @type {Error} */ (error).message}`, { cause: error });
    }
  });
  return [...lines.values()];
}

/** Returns the operation of a transaction that writes a line. @param {Line} line */
export const putOf = ({ key, value, ttl }) => ({ ...toField('put', key), ...toField('value', value), ttl });
