// Checks the durations and times that users type.

import { dateTime, zonedTime } from './format.js';

/**
 * Returns '' for an empty text, and for numbers with units. The member parses the duration, but
 * would take a bare number for seconds.
 * @param {string} text
 */
export function durationProblem(text) {
  if (text.trim().replace(/\+?[\d.]+ ?\p{L}+ ?/guy, '') !== '') return 'Write a number with a unit, as in 30s, 5m or 1d12h.';
  return text.trim() === '' || /[1-9]/.test(text) ? '' : 'The duration must be more than 0.';
}

/**
 * Extends a parameter of parsePastTime to the last millisecond that lists display like it.
 * @param {string | undefined} param
 */
export const endOfSecond = (param) => param?.replace(/(T\d\d:\d\d:\d\d)(?!\.)/, '$1.999');

/**
 * Converts a duration before now, or a time, to the form for the API. A time without a zone is
 * local. The note names the zone, which matters for an hour that has occurred twice.
 * @param {string} text
 * @param {number} now
 * @returns {{time?: Date, param?: string, note?: string, problem?: string}}
 */
export function parsePastTime(text, now) {
  if (text.trim() === '') return {};
  if (!durationProblem(text)) return { param: text.trim(), note: `${text.trim()} ago` };
  const match = /^(\d{4}-\d\d-\d\d)(?:[ T](\d\d:\d\d)(?:(:\d\d)(\.\d+)?)? ?(Z|[+-]\d\d:\d\d)?)?$/.exec(text.trim());
  if (!match) return { problem: 'Write a number with a unit, as in 30m or 1d12h, or a time, as in 2026-01-31 12:00.' };
  const [, day, clock = '00:00', seconds = ':00', fraction = '', zone = ''] = match;
  const written = `${day}T${clock}${seconds}`;
  const time = new Date(written + fraction + zone);
  const isLocally = (/** @type {number} */ at) => dateTime(new Date(at)).replace(' ', 'T') === written;
  // JavaScript turns February 30 into a day in March, and moves a time that a change of the clocks
  // has skipped.
  if (isNaN(+time) || !(zone ? new Date(`${written}Z`).toISOString().startsWith(written) : isLocally(+time))) {
    return { problem: 'This time does not exist.' };
  }
  if (+time > now) return { problem: 'The time must be in the past.' };
  return { time, param: zone ? written + fraction + zone : time.toISOString().replace('.000', ''), note: zonedTime(time) };
}
