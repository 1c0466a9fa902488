// Requests, and the encodings of the HTTP API.

import { types } from 'node:util';
import type { components } from './openapi.js';

/** The schemas of the HTTP API. */
export type Schemas = components['schemas'];

/** Text, which is stored as UTF-8, or bytes. */
export type Bytes = string | Uint8Array;

/** Parameters with the value undefined or false are omitted. */
export type Query = Record<string, Bytes | number | boolean | string[] | undefined>;

export interface Request {
  method: 'GET' | 'PUT' | 'POST' | 'PATCH' | 'DELETE';
  path: string;
  query?: Query;
  /** Bytes, or an object for JSON. */
  body?: object;
  headers?: Record<string, string>;
  /** The request needs an ID, because a second execution would have an effect. */
  once?: boolean;
  /** The time for which the member may delay its response. */
  waitMs?: number;
}

export function withQuery(request: Request, query: Query): Request {
  return { ...request, query: { ...request.query, ...query } };
}

export function target({ path, query, waitMs }: Request): string {
  const all: Query = { ...query, wait: duration(waitMs || undefined) };
  const pairs = Object.entries(all).flatMap(([name, values]) => {
    if (values === undefined || values === false) return [];
    return [values].flat().map((value) => `${name}=${percentEncode(typeof value === 'object' ? value : String(value))}`);
  });
  return pairs.length > 0 ? `${path}?${pairs.join('&')}` : path;
}

export function contentOf({ body }: Request): Uint8Array {
  return types.isUint8Array(body) ? body : Buffer.from(body ? JSON.stringify(body) : '');
}

/**
 * The time by which a request can take longer than others. A large body gets one millisecond per
 * KiB.
 */
export function delayMs(request: Request): number {
  return (request.waitMs ?? 0) + contentOf(request).length / 1024;
}

export function route(collection: string, name: string): string {
  if (!name) throw new TypeError('the name is empty');
  return `/v1/${collection}/${percentEncode(name)}`;
}

export function duration(ms: number | undefined): string | undefined {
  return ms === undefined ? undefined : `${Math.ceil(ms)}ms`;
}

/** Returns a copy, so that each attempt of a request sends the same bytes. */
export function toBuffer(value: Bytes): Buffer {
  if (types.isUint8Array(value)) return Buffer.from(value); // Jest has its own class
  if (typeof value !== 'string') throw new TypeError(`expected a string or a Uint8Array, not ${typeof value}; use JSON.stringify()`);
  if (/\p{Surrogate}/u.test(value)) throw new TypeError('the string contains an unpaired surrogate, which UTF-8 cannot represent');
  return Buffer.from(value);
}

export function encodeField(name: string, value: Bytes): Record<string, string> {
  const data = toBuffer(value);
  return data.length > 0 ? { [`${name}_base64`]: data.toString('base64') } : { [name]: '' };
}

export function decodeField(text: string | undefined, base64 = ''): Buffer {
  return text === undefined ? Buffer.from(base64, 'base64') : Buffer.from(text);
}

/** Decodes text without its byte order mark. */
export function decodeText(data: Uint8Array): string {
  return new TextDecoder().decode(data);
}

/**
 * Throws for the remaining properties of an options object. In JavaScript, a misspelled condition
 * would otherwise be ignored.
 */
export function rejectUnknown(rest: Record<string, never>): void {
  const [name] = Object.keys(rest);
  if (name) throw new TypeError(`unknown option ${name}`);
}

function percentEncode(value: Bytes): string {
  return toBuffer(value).toString('latin1').replace(/[^\w.~-]/g, (byte) => `%${byte.charCodeAt(0).toString(16).padStart(2, '0')}`);
}
