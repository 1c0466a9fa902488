// Numbers, sizes and times for people.

/**
 * Separates thousands. The first call of toLocaleString would delay the page by about 25 ms.
 * @param {number} n
 */
export const number = (n) => String(Number(n.toFixed(3))).replace(/(?<=\d)(?=(\d{3})+\b)/g, ',');

/** Returns a text such as "1 key" or "1,200 keys". @param {number} n @param {string} noun */
export const count = (n, noun) => `${number(n)} ${noun}${n === 1 ? '' : 's'}`;

/** Rounds to at most three digits. @param {number} n */
export const short = (n) => number(n >= 100 ? Math.round(n) : Number(n.toFixed(n >= 1 ? 1 : 2)));

/** @param {number | undefined} bytes Negative values mean unknown. */
export function size(bytes) {
  if (bytes === undefined || bytes < 0) return '–';
  const power = Math.min(4, Math.floor(Math.log2(Math.max(bytes, 1)) / 10));
  return `${short(bytes / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}

/** @param {number} ms */
export function duration(ms) {
  const seconds = Math.max(0, Math.round(ms / 1000));
  if (seconds < 90) return `${seconds} s`;
  if (seconds < 2 * 3600) return `${Math.round(seconds / 60)} min`;
  if (seconds < 48 * 3600) return `${Math.round(seconds / 3600)} h`;
  return count(Math.round(seconds / 86400), 'day');
}

/** @param {number} ms */
export const ago = (ms) => (ms < 1000 ? 'just now' : `${duration(ms)} ago`);

/** Returns the local date and time, as in 2026-01-31 12:00:00. @param {Date} date */
export const dateTime = (date) => new Date(+date - date.getTimezoneOffset() * 60000).toISOString().slice(0, 19).replace('T', ' ');

/** Returns a text such as 2026-01-31 12:00–13:00. @param {Date} start */
export const hourFrom = (start) => `${dateTime(start).slice(0, 16)}–${dateTime(new Date(+start + 3600_000)).slice(11, 16)}`;

/** Is like dateTime, with the time zone. @param {Date} date */
export function zonedTime(date) {
  const zone = new Intl.DateTimeFormat('en', { timeZoneName: 'short' }).formatToParts(date).find((part) => part.type === 'timeZoneName');
  return `${dateTime(date)} ${zone?.value ?? ''}`;
}

/**
 * Starts a message of the server with a capital letter, unless its first word may be a name.
 * @param {string} text
 */
export const sentence = (text) => (/^[a-z]+[ ,:]/.test(text) ? text[0].toUpperCase() + text.slice(1) : text);

/** Orders tones, the worst first. @param {Tone} tone */
export const rankOf = (tone) => ['bad', 'warn', 'plain', 'good'].indexOf(tone);

/**
 * Orders times in the format of RFC 3339, the oldest first and unknown ones last.
 * @param {string} [a]
 * @param {string} [b]
 */
export const byAge = (a, b) => (a && b ? Date.parse(a) - Date.parse(b) : Number(!a) - Number(!b));
