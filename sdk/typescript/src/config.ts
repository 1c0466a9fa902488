// Converts the keys of a prefix to the value of a configuration.

import { Entry } from './keys.js';
import type { Abortable } from './signals.js';
import { decodeText, type Schemas } from './wire.js';

/** The values of the keys with a prefix, by their names without the prefix. */
export type ConfigValues = Record<string, string | undefined>;

/** The values as in the file of `concord apply`: with objects, arrays, numbers and booleans. */
export type NestedValues = Record<string, unknown>;

export interface ConfigOptions extends Abortable {
  /** Delivers `NestedValues` instead of `ConfigValues`. */
  nested?: boolean;
  /** Tells `concord apply --wait` under this name whether `parse` has accepted a change. */
  report?: string | undefined;
}

export function configState(prefix: string): (data: Schemas['Changes']) => ConfigValues {
  const values = new Map<string, string>();
  return ({ reset, events }) => {
    if (reset) values.clear();
    for (const event of events) {
      const { key, value } = new Entry(event);
      if (event.type === 'delete') values.delete(key.slice(prefix.length));
      else values.set(key.slice(prefix.length), decodeText(value));
    }
    return Object.fromEntries(values);
  };
}

/** Keys have no types. If the model rejects the type of a value, it receives the other reading of the text. */
export async function parseNested<T>(parse: (values: NestedValues) => T | Promise<T>, texts: ConfigValues): Promise<T> {
  const names = Object.keys(texts).filter((name) => name || texts[name]).sort();
  for (const second = new Set<string>(); ; ) {
    const readings = new Map(names.map((name) => [name, readingsOf(texts[name] ?? '')]));
    try {
      return await parse(nest([...readings].map(([name, both]) => [name, both[Number(second.has(name))]])));
    } catch (error) {
      const lists = new Set(issuesOf(error)
        .flatMap(({ name }) => [...name.matchAll(/\/\d+(?=\/|$)/g)].map((i) => name.slice(0, i.index))));
      // A list with a wrong item is no text.
      const hasSecond = (name: string) => readings.get(name)?.length === 2 && !second.has(name) && !lists.has(name);
      const changed = mistyped(error, hasSecond).filter((name) => name !== undefined);
      if (changed.length === 0) throw error;
      for (const name of changed) second.add(name);
    }
  }
}

/** A problem in an error of zod. The alternatives of a union are in `unionErrors` in version 3, and in `errors` in version 4. */
interface Issue {
  code?: string;
  path?: unknown[];
  errors?: Issue[][];
  unionErrors?: unknown[];
}

/** Returns the problems in an error of zod, with their paths as names of keys. */
export function issuesOf(error: unknown, parent: unknown[] = []): { name: string; code: string }[] {
  const issues = (error as { issues?: Issue[] } | undefined)?.issues;
  return (Array.isArray(issues) ? issues : []).flatMap(({ code = '', path = [], errors = [], unionErrors = [] }) => [
    { name: parent.concat(path).map(String).join('/'), code },
    ...issuesOf({ issues: errors.flat() }, parent.concat(path)),
    ...unionErrors.flatMap((alternative) => issuesOf(alternative)),
  ]);
}

/** Returns the key whose other reading may solve each problem. It refuses to choose between the alternatives of a union. */
function mistyped(error: unknown, hasSecond: (name: string) => boolean, parent: unknown[] = []): (string | undefined)[] {
  const issues = (error as { issues?: Issue[] } | undefined)?.issues;
  return (Array.isArray(issues) ? issues : []).flatMap(({ code = '', path = [], errors = [], unionErrors = [] }) => {
    const name = parent.concat(path).map(String).join('/');
    if (/^invalid_(type|value|literal|enum|union)/.test(code) && hasSecond(name)) return [name];
    const alternatives = errors.map((inner) => mistyped({ issues: inner }, hasSecond, parent.concat(path)))
      .concat(unionErrors.map((inner) => mistyped(inner, hasSecond)));
    const solvable = alternatives.filter((names) => !names.includes(undefined));
    if (new Set(solvable.map((names) => JSON.stringify(names.sort()))).size > 1) {
      throw new TypeError(`keys have no types, so ${JSON.stringify(name)} may fit several alternatives; use a discriminated union`);
    }
    return solvable[0] ?? [undefined];
  });
}

/** Returns the values that a text can mean. The text itself is first if a number may lack some of its digits. */
function readingsOf(text: string): unknown[] {
  if (/^(0x[\da-fA-F_]+|0o[0-7_]+|[1-9]\d*(_\d+)+|\+[\d.]+|-?\.\d+)$/.test(text)) { // a number of YAML or TOML
    const number = Number(text.replaceAll('_', ''));
    return Math.abs(number) <= Number.MAX_SAFE_INTEGER ? [text, number] : [text];
  }
  try {
    const value: unknown = JSON.parse(/^[a-z]+$/i.test(text) ? text.toLowerCase() : text || 'null');
    if (typeof value === 'string' || isTooLarge(text)) return [text];
    if (value && typeof value === 'object') {
      return [JSON.parse(text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|[-\d][-+.\w]*/g, (word) => (isTooLarge(word) ? `"${word}"` : word))), text];
    }
    const exact = typeof value !== 'number' || (Number.isFinite(value) && (text.length <= 15 || String(value) === text));
    return exact && text.toLowerCase() !== 'null' ? [value, text] : [text, value];
  } catch {
    return [text];
  }
}

function isTooLarge(text: string): boolean {
  return /^-?\d+$/.test(text) && !Number.isSafeInteger(Number(text));
}

/** The names are sorted, so a value precedes the keys below it. */
function nest(values: [string, unknown][], parent = ''): NestedValues {
  const leaves = new Map<string, unknown>();
  const maps = new Map<string, [string, unknown][]>();
  for (const [name, value] of values) {
    const [first = '', rest] = name.split(/\/(.*)/s);
    if (rest === undefined) leaves.set(first, value);
    else if (!first) throw new TypeError(`the key ${JSON.stringify(parent + name)} has an empty level; names cannot contain a slash`);
    else if (leaves.has(first)) throw new TypeError(`the key ${JSON.stringify(parent + first)} has a value and also keys below it`);
    else if (!maps.get(first)?.push([rest, value])) maps.set(first, [[rest, value]]);
  }
  for (const [name, inner] of maps) leaves.set(name, nest(inner, `${parent}${name}/`));
  return Object.fromEntries(leaves); // an assignment would treat __proto__ specially
}
