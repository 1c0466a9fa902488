// Command lines for a POSIX shell that do the same as the console.

import { urlOf } from './api.js';
import { hex, invisible, toBytes, toText } from './bytes.js';
import { ownMember, self } from './session.js';

/** Returns one argument for the shell. @param {Bytes} bytes */
export function quote(bytes) {
  if (/^[\w./:@-][\w./:@=,+-]*$/.test(bytes)) return bytes;
  const text = toText(bytes);
  if (text !== undefined && text.search(invisible) < 0) return `'${text.replaceAll("'", "'\\''")}'`;
  return `$'${bytes.replace(/[^ -~]|['\\!]/g, (c) => `\\x${hex(c)}`)}'`;
}

/** Returns the address for the command concord, which cannot use a proxy with a path. */
function endpoint() {
  if (location.pathname !== '/ui/') return toBytes(ownMember()?.client_addrs[0] ?? '');
  const secure = location.protocol === 'https:';
  return `${secure ? 'https://' : ''}${location.hostname}:${location.port || (secure ? 443 : 80)}`;
}

/**
 * Returns a call of the program concord, or undefined if an argument contains a zero byte.
 * @param {string} command @param {Bytes[]} args @param {Params} flags
 */
export function concord(command, args = [], flags = {}) {
  const address = endpoint();
  /** @type {Params} */
  const all = { ...flags, endpoints: ['', '127.0.0.1:2379', 'localhost:2379'].includes(address) ? undefined : address };
  const options = Object.entries(all).flatMap(([name, value]) => {
    if (value === undefined || value === false) return [];
    return value === true ? [`--${name}`] : [value].flat().flatMap((one) => [`--${name}`, String(one)]);
  });
  const words = args.some((arg) => /^[^!-,.-~]/.test(arg)) ? [...options, '--', ...args] : [...args, ...options];
  return words.some((word) => word.includes('\0')) ? undefined : ['concord', command, ...words.map(quote)].join(' ');
}

/**
 * Returns a call of curl.
 * @param {string} method @param {string} path
 * @param {{params?: Params, json?: unknown, file?: string, header?: string}} request
 */
export function curl(method, path, { params, json, file, header } = {}) {
  const words = ['curl'];
  if (method !== 'GET') words.push('-X', method);
  if (self.value?.auth_enabled) words.push('-H', '"Authorization: Bearer $CONCORD_TOKEN"');
  if (header) words.push('-H', quote(toBytes(header)));
  if (json !== undefined) words.push('-d', quote(toBytes(JSON.stringify(json))));
  if (file) words.push('--data-binary', `@${file}`);
  const url = urlOf(path, params);
  if (url.includes('[')) words.push('-g'); // otherwise old versions expand an IPv6 address
  return [...words, quote(url)].join(' ');
}
