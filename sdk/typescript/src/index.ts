/// <reference lib="esnext.disposable" preserve="true" />
/// <reference types="node" preserve="true" />

export { Client, type ClientOptions } from './client.js';
export {
  AccessError, ClosedError, ConcordError, ConditionFailedError, LockHeldError, LostError, PositionLostError, QuotaError, SchemaError,
  SettingsError, UnavailableError,
} from './errors.js';
export type { LeaseOptions, WaitOptions } from './keeper.js';
export type { Condition, DeleteOptions, Entry, Operation, PutOptions, Transaction, TxnResult, WriteOptions } from './keys.js';
export type { ConfigOptions, ConfigValues, NestedValues } from './config.js';
export type { Live } from './live.js';
export type { Leader, Leadership, Lease, Lock, LockOptions } from './locks.js';
export type { components, paths } from './openapi.js';
export type { AddOptions, Job, Queue, QueueOptions } from './queues.js';
export type { Instance, LookupOptions, NewInstance, Registration } from './services.js';
export type { Abortable } from './signals.js';
export type { Batch, Change, Watch, WatchOptions } from './watch.js';
export type { Bytes } from './wire.js';
