// Converts the keys of a prefix to the value of a configuration.

import { createHash } from 'node:crypto';
import type { Saved } from './cachefile.js';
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
  /**
   * Saves the accepted values in this file, and starts with them if the cluster is unavailable for
   * 5 seconds, or its values are invalid or gone. The directory must exist. Several processes can
   * share the file.
   */
  cache?: string | undefined;
}

/** The settings below a prefix. */
export class ConfigKeys {
  readonly #texts = new Map<string, string>();
  /** The hashes of all keys, not only of the settings, by the exact bytes of the key. */
  readonly #hashes = new Map<string, Buffer>();
  /**
   * The last change of a setting. Locks and jobs do not advance it, because each of them would
   * cause a report.
   */
  revision = 0;
  /** The last settings have vanished at once, or together with their cluster. */
  lost = false;
  cluster = '';

  constructor(readonly prefix: string) {}

  get texts(): ConfigValues {
    return Object.fromEntries(this.#texts);
  }

  /** Replaces the settings by those of a cache. The next event must contain all keys. */
  restore({ settings, cluster, revision }: Saved): ConfigValues {
    this.#texts.clear();
    for (const [name, text = ''] of Object.entries(settings)) this.#texts.set(name, text);
    this.cluster = cluster;
    this.revision = revision;
    return this.texts;
  }

  /** Returns the parameter `digest` of /v1/watch. */
  digest(): string {
    const sorted = [...this.#hashes].sort(([a], [b]) => (a < b ? -1 : 1));
    return createHash('sha256').update(Buffer.concat(sorted.map(([, hash]) => hash))).digest('hex');
  }

  /** `position` is the ID of the event. */
  update({ reset, events, revision }: Schemas['Changes'], position = ''): ConfigValues {
    const cluster = position.split('@')[1] ?? '';
    const replaced = cluster !== this.cluster || revision <= this.revision;
    this.cluster = cluster;
    if (this.#texts.size > 0) this.lost = this.#texts.size > 1 || replaced;
    if (reset) {
      this.#texts.clear();
      this.#hashes.clear();
    }
    let changed = Boolean(reset) || this.revision === 0;
    for (const event of events) {
      const entry = new Entry(event);
      const name = entry.key.slice(this.prefix.length);
      const exactKey = entry.keyBytes.toString('latin1');
      if (event.type === 'delete') this.#hashes.delete(exactKey);
      else this.#hashes.set(exactKey, hashOf(entry));
      if (event.type !== 'delete' && isSetting(this.prefix, entry)) {
        this.#texts.set(name, decodeText(entry.value));
        changed = true;
      } else if (this.#texts.delete(name)) {
        changed = true;
      }
    }
    if (changed) this.revision = revision;
    return this.texts;
  }
}

function hashOf({ keyBytes, createRevision, modRevision, lease = '0', value }: Entry): Buffer {
  const numbers = Buffer.alloc(32);
  [keyBytes.length, createRevision, modRevision, `0x${lease}`].forEach((n, i) => numbers.writeBigUInt64BE(BigInt(n), 8 * i));
  return createHash('sha256').update(numbers).update(keyBytes).update(value).digest();
}

const reserved = '_concord/';
const queueEntry = '[0-9a-fA-F]{16}-[^-/]*-[0-9]+';
const job = new RegExp(`/((jobs|claims|dead)/${queueEntry}|dead/${queueEntry}/reason)$`);

/** The rule of the Go package keyclass: locks, queues and folders of Consul are no settings. */
function isSetting(prefix: string, { key, value, lease }: Entry): boolean {
  if (key.endsWith('/') && value.length === 0) return false;
  if (key.startsWith(reserved)) return prefix.startsWith(reserved);
  if (key.endsWith('.once-per')) return false;
  const slash = key.lastIndexOf('/');
  const [parent, last] = [key.slice(0, Math.max(slash, 0)), key.slice(slash + 1)];
  if (lease) {
    const id = BigInt(`0x${lease}`);
    const isLock = parent !== '' && [id.toString(16), id.toString()].includes(last.replace(/^0+/, '').toLowerCase());
    const isWorker = parent.endsWith('/workers') && last === `lease-${lease}`;
    if (isLock || isWorker) return false;
  }
  const isJobID = parent.endsWith('/job-ids') && value.length === 0; // a watch does not show its TTL
  return !isJobID && !job.test(key);
}

/**
 * Keys have no types. If the model rejects the type of a value, it receives the other reading of
 * the text.
 */
export async function parseNested<T>(parse: (values: NestedValues) => T | Promise<T>, texts: ConfigValues): Promise<T> {
  const names = Object.keys(texts).sort();
  for (const second = new Set<string>(); ; ) {
    const readings = new Map(names.map((name) => [name, readingsOf(texts[name] ?? '')]));
    try {
      const result = await parse(nest([...readings].map(([name, both]) => [name, both[Number(second.has(name))]])));
      // A model that converts everything to text has turned null into a word.
      const coerced = names.filter((name) => texts[name] === '' && !second.has(name) && valueAt(result, name) === 'null');
      if (coerced.length === 0) return result;
      for (const name of coerced) second.add(name);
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

function valueAt(root: unknown, name: string): unknown {
  return name.split('/').reduce((node, level) => (node as NestedValues | undefined)?.[level], root);
}

/**
 * A problem in an error of zod. The alternatives of a union are in `unionErrors` in version 3, and
 * in `errors` in version 4.
 */
interface Issue {
  code?: string;
  path?: unknown[];
  errors?: Issue[][];
  unionErrors?: unknown[];
}

/** Returns the problems of an error of zod, which can be the cause of the error of a program. */
function ownIssues(error: unknown): Issue[] {
  const outer = error as { issues?: Issue[]; cause?: { issues?: Issue[] } } | undefined;
  const issues = outer?.issues ?? outer?.cause?.issues;
  return Array.isArray(issues) ? issues : [];
}

/** Returns the problems in an error of zod, with their paths as names of keys. */
function issuesOf(error: unknown, parent: unknown[] = []): { name: string; code: string }[] {
  return ownIssues(error).flatMap(({ code = '', path = [], errors = [], unionErrors = [] }) => [
    { name: parent.concat(path).map(String).join('/'), code },
    ...issuesOf({ issues: errors.flat() }, parent.concat(path)),
    ...unionErrors.flatMap((alternative) => issuesOf(alternative)),
  ]);
}

/**
 * Returns the key whose other reading may solve each problem. It refuses to choose between the
 * alternatives of a union.
 */
function mistyped(error: unknown, hasSecond: (name: string) => boolean, parent: unknown[] = []): (string | undefined)[] {
  return ownIssues(error).flatMap(({ code = '', path = [], errors = [], unionErrors = [] }) => {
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

/**
 * Returns the values that a text can mean. A number or boolean is first only if it converts back to
 * the same text.
 */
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
    const hasExponent = typeof value === 'number' && text.includes('e');
    const hasOwnType = value === null ? text === '' : JSON.stringify(value) === text && !hasExponent;
    return hasOwnType ? [value, text] : [text, value];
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
