import { hostname } from 'node:os';
import { Cache } from './cache.js';
import { CacheFile, type Saved } from './cachefile.js';
import { ConfigKeys, parseNested, type ConfigOptions, type ConfigValues, type NestedValues } from './config.js';
import { ConcordError, ConditionFailedError, LockHeldError, LostError, SettingsError } from './errors.js';
import { acquire, Keeper, type LeaseOptions, type WaitOptions } from './keeper.js';
import { encodeTransaction, Entry, writeHeaders } from './keys.js';
import type { DeleteOptions, PutOptions, Transaction, TxnResult, WriteOptions } from './keys.js';
import { decoder, Live } from './live.js';
import { decodeLeader, Leadership, Lease, Lock, type Leader, type LockOptions } from './locks.js';
import { Queue, type QueueOptions } from './queues.js';
import { Reporter } from './report.js';
import { decodeInstances, InstanceCopy, Registration } from './services.js';
import type { Instance, InstanceEvent, LookupOptions, NewInstance } from './services.js';
import { resolve, type ConnectionOptions } from './settings.js';
import { sleep, type Abortable } from './signals.js';
import { Stream } from './stream.js';
import { Transport } from './transport.js';
import { Watch, type WatchOptions } from './watch.js';
import { duration, rejectUnknown, route, toBuffer, type Bytes, type Query, type Request, type Schemas } from './wire.js';

const pageKeys = 500;

type Nested = ConfigOptions & { nested: true };
type Flat = ConfigOptions & { nested?: false };

export interface ClientOptions extends ConnectionOptions {
  /**
   * The time for which a request is repeated while no member completes it. The default is 15
   * seconds.
   */
  timeoutMs?: number;
  /**
   * Receives the errors after which background work continues, such as a failed job. The default
   * prints them to standard error. A lasting failure is reported at its start, and then every ten
   * minutes.
   */
  onError?: (error: Error) => void;
  /**
   * Receives a message at the end of a lasting failure. The default prints it to standard error,
   * unless `onError` is set.
   */
  onRecovery?: (message: string) => void;
}

/**
 * A client of a cluster. Without options, it finds the cluster as the command line does: in
 * CONCORD_PROFILE, in CONCORD_ENDPOINTS and the related variables, in the user's only profile, or
 * at 127.0.0.1:2379. It connects at the first call.
 */
export class Client implements AsyncDisposable {
  readonly #transport: Transport;

  constructor(all: ClientOptions = {}) {
    if (typeof all !== 'object' || Array.isArray(all)) throw new SettingsError("write the addresses as in { endpoints: 'HOST:PORT' }");
    const { timeoutMs = 15_000, onError = printError, onRecovery = all.onError ? undefined : printRecovery, ...options } = all;
    if (typeof timeoutMs !== 'number' || !(timeoutMs > 0)) throw new RangeError('timeoutMs must be a positive number');
    this.#transport = new Transport(resolve(options), timeoutMs, onError, onRecovery);
  }

  /** Releases all locks, jobs and leases, deregisters all instances, and ends all watches. */
  close(): Promise<void> {
    return this.#transport.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Returns a key, or undefined if it does not exist. The read is linearizable. */
  async get(key: Bytes, options: Abortable = {}): Promise<Entry | undefined> {
    const body = await this.#readKey(key, options);
    return body && new Entry(body);
  }

  /**
   * Yields the keys that start with `prefix`, in order. They are read in pages, all at the same
   * revision.
   */
  async *scan(prefix: Bytes, options: Abortable = {}): AsyncGenerator<Entry, undefined> {
    let page = await this.#read<Schemas['KeyList']>('/v1/keys', { prefix: toBuffer(prefix), limit: pageKeys }, options);
    for (;;) {
      for (const key of page.keys) yield new Entry(key as Schemas['Key']); // without a delimiter, each item is a key
      if (!page.next_page) return;
      page = await this.#read(`/v1/keys${page.next_page}`, {}, options);
    }
  }

  /** Writes a key, and returns the new revision. */
  async put(key: Bytes, value: Bytes, options: PutOptions = {}): Promise<number> {
    return this.#put(key, value, options);
  }

  /** Deletes a key, and reports whether it existed. */
  async delete(key: Bytes, options: DeleteOptions = {}): Promise<boolean> {
    return Boolean(await this.#delete({ key: toBuffer(key) }, options).catch(ignoreMissing));
  }

  /** Deletes the keys that start with `prefix`, which must not be empty. Returns their number. */
  async deletePrefix(prefix: Bytes, options: WriteOptions = {}): Promise<number> {
    return this.#delete({ prefix: toBuffer(prefix) }, options);
  }

  /**
   * Replaces a value with the result of `change`, and returns that result. The key keeps its lease
   * and its expiry time. If another client writes the key in the meantime, `change` is called again
   * with the new entry.
   */
  async update<V extends Bytes>(key: Bytes, change: (old: Entry | undefined) => V | Promise<V>, options: WriteOptions = {}): Promise<V> {
    for (let pauseMs = 4; ; pauseMs = Math.min(2 * pauseMs, 250)) {
      const sentAt = performance.now();
      const old = await this.#readKey(key, { signal: options.signal });
      const value = await change(old && new Entry(old));
      // Members state `expires` only if all of them accept it. Otherwise the TTL applies.
      const ttlMs = old?.ttl_ms && Math.max(old.ttl_ms - (performance.now() - sentAt), 1);
      const expires = 'ttlMs' in options ? undefined : old?.expires;
      try {
        await this.#put(key, value, { lease: old?.lease, ttlMs, ...options, ifRevision: old?.mod_revision ?? 0 }, expires);
        return value;
      } catch (error) {
        if (!(error instanceof ConditionFailedError)) throw error;
      }
      await sleep(Math.random() * pauseMs, options.signal);
    }
  }

  /**
   * Executes `then` if all conditions are true, or else `else`. All operations happen at one
   * revision.
   */
  async txn(transaction: Transaction, options: WriteOptions = {}): Promise<TxnResult> {
    const request: Request = { method: 'POST', path: '/v1/txn', body: encodeTransaction(transaction) };
    const body = await this.#write<Schemas['TxnResult']>(request, options).catch((error: unknown): Schemas['TxnResult'] => {
      if (!(error instanceof ConditionFailedError)) throw error;
      return { succeeded: false, revision: 0, results: [] };
    });
    return { ...body, results: body.results.map(({ keys = [], deleted = 0 }) => ({ entries: keys.map((k) => new Entry(k)), deleted })) };
  }

  /**
   * Starts a watch of a key or a prefix. It delivers each later change once and in order, also if
   * members fail.
   */
  async watch({ key, prefix, initial, after, signal, ...rest }: WatchOptions): Promise<Watch> {
    rejectUnknown(rest);
    if (key === undefined && prefix === undefined) throw new TypeError('watch needs the option key or prefix');
    const request: Request = { method: 'GET', path: '/v1/watch', query: { key, prefix, initial } };
    return Watch.start(new Stream(this.#transport, request, signal, after?.toString()));
  }

  /**
   * Follows the keys that start with `prefix`. `parse` receives the values of one revision. If it
   * throws for the first state, this call rejects. Later, the last valid value remains in use. It
   * also remains if the last keys vanish at once or the cluster is new and empty, but not after the
   * deletion or expiry of the last single key. Locks and queues are ignored.
   */
  config(prefix: string, parse: undefined, options: Nested): Promise<Live<NestedValues>>;
  config(prefix: string, parse?: undefined, options?: Flat): Promise<Live<ConfigValues>>;
  config<T>(prefix: string, parse: (values: ConfigValues) => T | Promise<T>, options?: Flat): Promise<Live<T>>;
  config<T>(prefix: string, parse: (values: NestedValues) => T | Promise<T>, options: ConfigOptions): Promise<Live<T>>;
  async config(prefix: string, parse: (values: never) => unknown = identity, options: ConfigOptions = {}): Promise<Live<unknown>> {
    const { nested, report, cache, signal, ...rest } = options;
    rejectUnknown(rest);
    if (prefix && !prefix.endsWith('/')) {
      if (nested) throw new TypeError('the prefix of a nested configuration must end with a slash');
      this.#transport.warn('the prefix does not end with a slash', new RangeError(`the key ${prefix}/port has the name /port`));
    }
    const stream = this.#stream<Schemas['Changes']>('/v1/watch', { prefix: toBuffer(prefix), initial: true });
    const reporter = report ? new Reporter(this.#transport, prefix, String(report), stream.scope.signal) : undefined;
    const model = parse as (values: NestedValues) => unknown;
    const keys = new ConfigKeys(prefix);
    stream.digest = () => keys.digest();
    let hadSettings = false;
    const textsOf = (data: Schemas['Changes'] | Saved) => ('settings' in data ? keys.restore(data) : keys.update(data, stream.position));
    const decode = decoder(textsOf, (texts) => {
      const convert = async () => {
        const missing = Object.keys(texts).length === 0;
        // A deleted prefix or an empty cluster must not switch a running program to its defaults.
        if (missing && hadSettings && keys.lost) throw new RangeError(`all settings of ${JSON.stringify(prefix)} are gone`);
        const value = await (nested ? parseNested(model, texts) : model({ ...texts }));
        if (missing) this.#transport.warn('the program uses its defaults', new RangeError(`${JSON.stringify(prefix)} has no settings`));
        hadSettings = !missing;
        return value;
      };
      return reporter ? reporter.judge(convert) : convert();
    });
    const what = `the configuration ${JSON.stringify(prefix)}`;
    const decodeAndReport: typeof decode = (data) => decode(data).finally(() => reporter?.record(keys.revision));
    const lastGood = cache ? new Cache(new CacheFile(cache), keys, stream, decodeAndReport) : undefined;
    return Live.start(what, stream, decodeAndReport, signal, lastGood);
  }

  /** Creates a lease, and renews it until it is released. */
  async lease(options: LeaseOptions = {}): Promise<Lease> {
    return new Lease(await Keeper.start(this.#transport, 'the lease', options));
  }

  /**
   * Acquires the lock that `concord lock NAME` uses. Clients receive it in the order in which their
   * requests arrive. It is not reentrant. Rejects with `LockHeldError` after `waitMs`. The signal
   * ends only the wait.
   */
  async lock(name: string, { shared, slots, ...options }: LockOptions = {}): Promise<Lock> {
    return new Lock(...(await this.#acquire(name, { shared, slots, owner: `node on ${hostname()}, pid ${process.pid}` }, options)));
  }

  /**
   * Runs `action` with a lock, and returns its result. Rejects with `LostError` if the lock was
   * lost before the end of `action`. An error of `action` is then its `cause`.
   */
  async withLock<T>(name: string, action: (lock: Lock) => T | Promise<T>, options: LockOptions = {}): Promise<T> {
    const lock = await this.lock(name, options);
    try {
      const result = await action(lock);
      if (!lock.keeper.released) lock.signal.throwIfAborted();
      return result;
    } catch (cause) {
      if (lock.held || lock.keeper.released || cause instanceof LostError) throw cause;
      throw new LostError((lock.signal.reason as LostError).message, { reason: 'LOCK_LOST', cause });
    } finally {
      await lock.release();
    }
  }

  /**
   * Waits until this process is the leader of an election, and publishes `value`. Rejects with
   * `LockHeldError` after `waitMs`.
   */
  async elect(name: string, value = '', options: WaitOptions = {}): Promise<Leadership> {
    return new Leadership(...(await this.#acquire(name, { value: toBuffer(value) }, options)));
  }

  /** Returns the leader of an election, or undefined. */
  async leader(name: string, options: Abortable = {}): Promise<Leader | undefined> {
    return decodeLeader(await this.#read(route('locks', name), {}, options));
  }

  /** Follows the result of `leader`. */
  async followLeader(name: string, { signal, ...rest }: Abortable = {}): Promise<Live<Leader | undefined>> {
    rejectUnknown(rest);
    const stream = this.#stream<Schemas['Locks']>(route('locks', name), { watch: true });
    return Live.start(`the election ${JSON.stringify(name)}`, stream, decoder(decodeLeader, identity), signal);
  }

  /** Returns a queue. The call sends no request. */
  queue(name: string, options: QueueOptions = {}): Queue {
    return new Queue(this.#transport, name, options);
  }

  /** Registers an instance until the result is closed. */
  register(service: string, instance: NewInstance, options: LeaseOptions = {}): Promise<Registration> {
    return Registration.start(this.#transport, service, instance, options);
  }

  /** Returns the healthy instances of a service. */
  async instances(service: string, { tags, ...options }: LookupOptions = {}): Promise<Instance[]> {
    return decodeInstances(await this.#read(route('services', service), { tag: tags }, options));
  }

  /** Follows the result of `instances`. */
  async followInstances(service: string, { tags, signal, ...rest }: LookupOptions = {}): Promise<Live<Instance[]>> {
    rejectUnknown(rest);
    const stream = this.#stream<InstanceEvent>(route('services', service), { tag: tags, watch: true, differences: true });
    const copy = new InstanceCopy();
    stream.digest = () => copy.digest;
    const decode = decoder((event: InstanceEvent) => copy.update(event), identity);
    return Live.start(`the service ${JSON.stringify(service)}`, stream, decode, signal);
  }

  #read<T>(path: string, query: Query, { signal, ...rest }: Abortable): Promise<T> {
    rejectUnknown(rest);
    return this.#transport.call({ method: 'GET', path, query }, signal);
  }

  #readKey(key: Bytes, options: Abortable): Promise<Schemas['SingleKey'] | undefined> {
    return this.#read<Schemas['SingleKey']>('/v1/keys', { key: toBuffer(key) }, options).catch(ignoreMissing);
  }

  async #put(key: Bytes, value: Bytes, { ttlMs, lease, ...options }: PutOptions, expires?: number): Promise<number> {
    if (lease && typeof lease === 'object') throw new TypeError('lease must be the ID of a lease, as in { lease: lease.id }');
    const query = { key: toBuffer(key), ttl: duration(ttlMs), expires, lease };
    return (await this.#write<Schemas['Revision']>({ method: 'PUT', path: '/v1/keys', query, body: toBuffer(value) }, options)).revision;
  }

  #write<T>(request: Request, { signal, ...conditions }: DeleteOptions): Promise<T> {
    return this.#transport.call({ ...request, headers: writeHeaders(conditions), once: true }, signal);
  }

  async #delete(query: Query, options: DeleteOptions): Promise<number> {
    return (await this.#write<{ deleted: number }>({ method: 'DELETE', path: '/v1/keys', query }, options)).deleted;
  }

  #stream<Data>(path: string, query: Query): Stream<Data> {
    return new Stream(this.#transport, { method: 'GET', path, query });
  }

  async #acquire(name: string, query: Query, options: WaitOptions): Promise<[Keeper, Schemas['Lock']]> {
    const what = `the lock ${JSON.stringify(name)}`;
    const acquired = await acquire<Schemas['Lock']>(this.#transport, what, { method: 'POST', path: route('locks', name), query }, options);
    if (!acquired) throw new LockHeldError(`another client holds ${what}`, { code: 'failed_precondition', reason: 'LOCK_HELD' });
    return acquired;
  }
}

function ignoreMissing(error: unknown): undefined {
  if (!(error instanceof ConcordError && error.code === 'not_found')) throw error;
}

function identity<T>(value: T): T {
  return value;
}

function printRecovery(message: string): void {
  console.warn('concord:', message);
}

function printError(error: Error): void {
  console.warn('concord:', error.message, ...(error.cause instanceof ConcordError ? [] : ['\n', error.cause]));
}
