// Keys, and the parts of a transaction.

import type { Abortable } from './signals.js';
import { decodeField, decodeText, duration, encodeField, rejectUnknown, type Bytes, type Schemas } from './wire.js';

/** A key and its value. */
export class Entry {
  readonly key: string;
  /** The exact key, which matters only if it is not UTF-8. */
  readonly keyBytes: Buffer;
  readonly value: Buffer;
  /** The revision of the last change. */
  readonly modRevision: number;
  readonly createRevision: number;
  /** The number of writes since the key was created. */
  readonly version: number;
  readonly lease: string | undefined;
  /** The remaining time of the key's own TTL. */
  readonly ttlMs: number | undefined;

  /** @internal */
  constructor(body: Schemas['Key']) {
    this.keyBytes = decodeField(body.key, body.key_base64);
    this.key = this.keyBytes.toString();
    this.value = decodeField(body.value, body.value_base64);
    this.modRevision = body.mod_revision;
    this.createRevision = body.create_revision ?? 0;
    this.version = body.version ?? 0;
    this.lease = body.lease;
    this.ttlMs = body.ttl_ms;
  }

  /** The value, decoded as UTF-8. */
  get text(): string {
    return this.value.toString();
  }

  /** Returns the value, decoded as JSON. */
  json(): unknown {
    return JSON.parse(decodeText(this.value));
  }
}

export interface WriteOptions extends Abortable {
  /**
   * Rejects with `LostError` unless this lock or job is still held when the cluster applies the
   * write.
   */
  fence?: { readonly fence: string } | undefined;
}

export interface DeleteOptions extends WriteOptions {
  /**
   * Rejects with `ConditionFailedError` unless the key has this `modRevision`. 0 requires a missing
   * key.
   */
  ifRevision?: number;
}

export interface Expiry {
  /** Deletes the key after this time. */
  ttlMs?: number | undefined;
  /** Deletes the key at the end of the lease with this ID. */
  lease?: string | undefined;
}

export type PutOptions = DeleteOptions & Expiry;

/**
 * True if the key has all the given properties. The revisions and the version of a missing key
 * are 0.
 */
export interface Condition {
  key: Bytes;
  exists?: boolean;
  value?: Bytes;
  modRevision?: number;
  createRevision?: number;
  version?: number;
}

export type Operation =
  | ({ put: Bytes; value: Bytes } & Expiry)
  | { get: Bytes }
  | { getPrefix: Bytes }
  | { delete: Bytes }
  | { deletePrefix: Bytes };

export interface Transaction {
  if?: readonly Condition[];
  then?: readonly Operation[];
  else?: readonly Operation[];
}

export interface TxnResult {
  /** Whether all conditions were true. */
  succeeded: boolean;
  /** 0 if a condition was false, and `else` is empty. */
  revision: number;
  /** For each operation, the keys that it has read, and the number of keys that it has deleted. */
  results: { entries: Entry[]; deleted: number }[];
}

export function encodeTransaction({ if: conditions = [], then = [], else: otherwise = [], ...rest }: Transaction): Schemas['Transaction'] {
  rejectUnknown(rest);
  return { if: conditions.map(encodeCondition), then: then.map(encodeOperation), else: otherwise.map(encodeOperation) };
}

function encodeCondition(condition: Condition): Schemas['Condition'] {
  const [missing] = Object.entries(condition).find(([, operand]) => operand === undefined) ?? [];
  if (missing) throw new TypeError(`${missing} is undefined in a condition; to require a missing key, use exists: false`);
  const { key, value, modRevision, createRevision, ...rest } = condition;
  const revisions = { mod_revision: modRevision, create_revision: createRevision };
  return { ...revisions, ...rest, ...encodeField('key', key), ...(value !== undefined && encodeField('value', value)) };
}

function encodeOperation(operation: Operation): Schemas['Operation'] {
  if ('put' in operation) {
    const { put, value, ttlMs, lease, ...rest } = operation;
    rejectUnknown(rest);
    return { ...encodeField('put', put), ...encodeField('value', value), ttl: duration(ttlMs), lease };
  }
  const fields = Object.entries<Bytes>(operation).map(([name, key]) => encodeField(name.replace('Prefix', '_prefix'), key));
  return Object.fromEntries(fields.flatMap((field) => Object.entries(field)));
}

export function writeHeaders(options: Omit<DeleteOptions, 'signal'>): Record<string, string> {
  const { fence, ifRevision, ...rest } = options;
  rejectUnknown(rest);
  if ('ifRevision' in options && !Number.isInteger(ifRevision)) throw new TypeError('ifRevision must be a number, or 0 for a missing key');
  if (fence !== undefined && !fence?.fence) throw new TypeError('fence must be a lock or a job');
  return {
    ...(fence && { 'Concord-Fence': fence.fence }),
    ...(ifRevision === 0 && { 'If-None-Match': '*' }),
    ...(ifRevision && { 'If-Match': `"${ifRevision}"` }),
  };
}
