// Command lines for a POSIX shell that do the same as the console.

import { urlOf } from './api.js';
import { hex, invisible, percentEncode, toBytes, toText } from './bytes.js';
import { byCertificate, certificate, identity, ownMember, self } from './session.js';

/**
 * Each certificate of a cluster's own authority contains this name. 'concord profile export curl'
 * maps it to a member.
 */
const memberOrigin = 'https://member.concord.internal';

/**
 * Returns the name under which 'concord login' saves the profile of a cluster with its own
 * authority. The commands name it, so that they cannot reach the cluster of another profile.
 */
export const profileName = () => (identity.value?.authorities ? toBytes(identity.value.name) || 'default' : undefined);

/** Returns one argument for the shell. @param {Bytes} bytes */
export function quote(bytes) {
  if (/^[\w./:@-][\w./:@=,+-]*$/.test(bytes)) return bytes;
  const text = toText(bytes);
  if (text !== undefined && text.search(invisible) < 0) return `'${text.replaceAll("'", "'\\''")}'`;
  return `$'${bytes.replace(/[^ -~]|['\\!]/g, (c) => `\\x${hex(c)}`)}'`;
}

/**
 * Returns the address for the command concord, which cannot use a proxy with a path. Commands name
 * even the default address, because they would otherwise reach the cluster of a profile.
 */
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
  const [profile, address] = [profileName(), endpoint()];
  /** @type {Params} */
  const all = { ...flags, profile, endpoints: (!profile && address) || undefined };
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
 * @param {{params?: Params, json?: unknown, file?: string, header?: string,
 *   message?: Bytes}} request
 */
export function curl(method, path, { params, json, file, header, message } = {}) {
  const profile = profileName();
  const words = profile ? [`concord profile export curl ${quote(profile)} | curl -K -`] : ['curl'];
  if (method !== 'GET') words.push('-X', method);
  if (certificate.value) words.push('--cert "$CONCORD_CLIENT_TLS_CERT" --key "$CONCORD_CLIENT_TLS_KEY"');
  if (!profile && self.value?.auth_enabled && !byCertificate()) words.push('-H', '"Authorization: Bearer $CONCORD_TOKEN"');
  if (header) words.push('-H', quote(toBytes(header)));
  if (message) words.push('-H', quote(`Concord-Message: ${percentEncode(message)}`));
  if (json !== undefined) words.push('-d', quote(toBytes(JSON.stringify(json))));
  if (file) words.push('--data-binary', `@${file}`);
  const url = profile ? urlOf(path, params).replace(urlOf(''), `${memberOrigin}/v1/`) : urlOf(path, params);
  if (url.includes('[')) words.push('-g'); // otherwise old versions expand an IPv6 address
  return [...words, quote(url)].join(' ');
}

/**
 * Returns commands that run several operations one after the other.
 * @param {Equivalent[]} all
 * @returns {Equivalent}
 */
export function sequence(all) {
  const join = (/** @type {(string | undefined)[]} */ lines) => (lines.every(Boolean) ? lines.join('; ') : undefined);
  return { concord: join(all.map((one) => one.concord)), curl: join(all.map((one) => one.curl)) };
}
