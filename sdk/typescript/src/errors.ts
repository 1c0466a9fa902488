import { inspect, types } from 'node:util';
import type { Schemas } from './wire.js';

interface Details {
  code?: string;
  reason?: string;
  outcomeUnknown?: boolean;
  cause?: unknown;
}

const markOf = (name: string): symbol => Symbol.for(`concord-kv.${name}`);

/** The base class of the errors that a cluster or its connection causes. */
export class ConcordError extends Error {
  /** The class of the error in the HTTP API, such as `invalid_argument`. */
  readonly code: string;
  /** A constant that identifies the error, such as `LEASE_NOT_FOUND`. */
  readonly reason: string;
  /** Whether the write may have happened, or may still happen. If false, nothing was changed. */
  outcomeUnknown: boolean;

  constructor(message: string, details: Details = {}) {
    super(message, details);
    this.name = new.target.name;
    this.code = details.code ?? '';
    this.reason = details.reason ?? 'OTHER';
    this.outcomeUnknown = details.outcomeUnknown ?? false;
  }

  /** @internal `import` and `require` load separate copies of the classes. */
  static override [Symbol.hasInstance](value: unknown): boolean {
    const mark = markOf(this.name);
    return Object.hasOwn(this.prototype, mark) ? mark in Object(value) : Function.prototype[Symbol.hasInstance].call(this, value);
  }
}

/** The profile, the variables or the options do not describe a valid connection. */
export class SettingsError extends ConcordError {}
/** No member has completed the request before the timeout. See `outcomeUnknown`. */
export class UnavailableError extends ConcordError {}
/** The credentials are missing or invalid, or lack a permission. */
export class AccessError extends ConcordError {}
/** The key does not have the expected revision. Nothing was changed. */
export class ConditionFailedError extends ConcordError {}
/** Another client still held the lock at the end of the wait. */
export class LockHeldError extends ConcordError {}
/** This process no longer owns a lock, a job or a lease. */
export class LostError extends ConcordError {}
/** A watch cannot continue: its next changes were compacted, or the cluster was replaced. */
export class PositionLostError extends ConcordError {}
/** The write would exceed a quota. Nothing was changed. */
export class QuotaError extends ConcordError {}

/** The write violates the schema of its prefix. Nothing was changed. */
export class SchemaError extends ConcordError {}

/** The client is closed. */
export class ClosedError extends ConcordError {}

/** The timeout of one attempt. A program receives it only as the cause of an error. */
export class NoResponseError extends UnavailableError {}

// A minifier renames classes, but not properties.
for (const [value, Class] of Object.entries({
  ConcordError, SettingsError, UnavailableError, AccessError, ConditionFailedError, LockHeldError, LostError, PositionLostError,
  QuotaError, SchemaError, ClosedError, NoResponseError,
})) {
  Object.defineProperty(Class, 'name', { value });
  Object.defineProperty(Class.prototype, markOf(value), {});
}

const classes: Partial<Record<string, typeof ConcordError>> = {
  CONDITION_FAILED: ConditionFailedError,
  QUOTA_EXCEEDED: QuotaError,
  SCHEMA_VIOLATION: SchemaError,
  LOCK_HELD: LockHeldError,
  LOCK_LOST: LostError,
  LEASE_NOT_FOUND: LostError,
  PERMISSION_DENIED: AccessError,
  USER_EMPTY: AccessError,
  AUTH_FAILED: AccessError,
  permission_denied: AccessError,
  unauthenticated: AccessError,
  unavailable: UnavailableError,
  canceled: UnavailableError,
};

/** Reports whether the body of a response is an error of a member, and not that of a proxy. */
export function isError(body: object): boolean {
  return ['code', 'reason', 'message', 'outcome'].every((field) => field in body);
}

/** Converts the body of an error response. */
export function fromJSON({ code, reason, message, next, outcome }: Schemas['Error']): ConcordError {
  const Class = classes[reason] ?? classes[code] ?? ConcordError;
  return new Class(next ? `${message}; ${next}` : message, { code, reason, outcomeUnknown: outcome === 'unknown' });
}

export function unavailable(message: string, details: Details = {}): UnavailableError {
  return new UnavailableError(message, { ...details, code: 'unavailable' });
}

/** Reports whether the same request can succeed later, or at another member. */
export function isTemporary(error: unknown): boolean {
  if (!(error instanceof ConcordError) || hasReason(error, 'REQUEST_TOO_OLD', 'NO_SPACE', 'QUOTA_EXCEEDED')) return false;
  return ['unavailable', 'canceled', 'resource_exhausted', 'data_loss'].includes(error.code) || error.reason === 'AUTH_OLD_REVISION';
}

/**
 * Reports whether a response shows that its member cannot serve now, and not that the cluster is
 * busy or rejects the caller.
 */
export function isOutOfService(status: number, error: ConcordError): boolean {
  return status === 503 && !hasReason(error, 'TIMEOUT', 'TOKEN_SUSPENDED');
}

/** Reports whether a silent member has made a call fail, and not a series of definite errors. */
export function isTimeout(error: unknown): boolean {
  return error instanceof ConcordError && error.cause instanceof NoResponseError;
}

export function hasReason(error: unknown, ...reasons: Schemas['Error']['reason'][]): boolean {
  return error instanceof ConcordError && reasons.some((reason) => reason === error.reason);
}

export function toError(thrown: unknown): Error {
  if (thrown instanceof Error || types.isNativeError(thrown)) return thrown;
  return new Error(typeof thrown === 'string' ? thrown : inspect(thrown, { breakLength: Infinity }));
}
