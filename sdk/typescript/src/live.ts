// Values that follow the cluster: configuration, the leader of an election, and the instances of a
// service.

import { isDeepStrictEqual } from 'node:util';
import { defaultPatienceMs } from './attempt.js';
import { ClosedError, toError } from './errors.js';
import { Failures } from './failures.js';
import { sleep, unlessAborted } from './signals.js';
import type { Stream } from './stream.js';

/** Converts an event to the new value. It returns undefined if nothing has changed. */
export type Decoder<Data, T> = (data: Data) => Promise<{ value: T } | undefined>;

/** The first value. If it is from a cache, one of the errors is the reason. */
export interface Start<T> {
  first: { value: T } | undefined;
  disconnected?: Error;
  invalid?: Error;
}

/** A cache with which a value can start. Only `start` can fail. */
export interface Fallback<T> {
  /** The value is from the cache. */
  readonly inUse: boolean;
  /** Returns the value of the cluster, or else the saved one. */
  start(): Promise<Start<T>>;
  /** Notes that the program has accepted the current state of the cluster. */
  accept(): void;
  /**
   * Writes the accepted state if the cache lacks it. It is called after each event, which proves
   * that the access still exists.
   */
  save(): Promise<void>;
  /** Receives each error of the stream. */
  review(error: unknown): Promise<unknown>;
}

/**
 * A value that is updated in the background. Iteration yields the current value, and then the
 * latest value after each change. A slow reader skips values. The `signal` of the call ends only
 * the wait for the first value; `close` stops the updates.
 */
export class Live<T> implements AsyncIterable<T>, Disposable {
  readonly #stream: Stream<unknown>;
  readonly #cache: Fallback<T> | undefined;
  readonly #readers: (() => void)[] = [];
  #current: { value: T };
  #invalid: Error | undefined;
  #disconnected: Error | undefined;

  private constructor(stream: Stream<unknown>, first: { value: T }, cache: Fallback<T> | undefined) {
    this.#stream = stream;
    this.#cache = cache;
    this.#current = first;
  }

  /** @internal */
  static async start<Data, T>(
    what: string, stream: Stream<Data>, decode: Decoder<Data, T>, signal?: AbortSignal, cache?: Fallback<T>,
  ): Promise<Live<T>> {
    const readFirst = async (): Promise<Start<T>> => {
      const data = await stream.read();
      return { first: data ? await decode(data) : undefined };
    };
    try {
      for (;;) {
        const { first, disconnected, invalid } = await unlessAborted(cache ? cache.start() : readFirst(), signal);
        if (!first) continue;
        if (cache && !cache.inUse) {
          cache.accept();
          await unlessAborted(cache.save(), signal);
        }
        const live = new Live(stream, first, cache);
        live.#disconnected = disconnected;
        live.#invalid = invalid;
        void live.#follow(what, stream, decode);
        return live;
      }
    } catch (error) {
      stream.scope.abort();
      throw error;
    }
  }

  /** The latest valid value. Reading it sends no request. */
  get value(): T {
    return this.#current.value;
  }

  /**
   * The reason why `value` is outdated: the newest state is invalid, no member provides it, or the
   * updates were stopped.
   */
  get error(): Error | undefined {
    const { since = Infinity, error } = this.#stream.interruption ?? {};
    return this.#disconnected ?? (performance.now() - since > defaultPatienceMs ? error : this.#invalid);
  }

  /**
   * Whether `value` is still the one with which a configuration has started from its cache. `error`
   * has the reason.
   */
  get fromCache(): boolean {
    return this.#cache?.inUse ?? false;
  }

  /** Stops the updates, and ends all iterations. */
  close(): void {
    this.#stream.scope.abort(new ClosedError('the updates were stopped'));
  }

  [Symbol.dispose](): void {
    this.close();
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<T, undefined> {
    const { signal } = this.#stream.scope;
    for (let seen; !signal.aborted; ) {
      if (seen === this.#current) await new Promise<void>((resolve) => this.#readers.push(resolve));
      else yield (seen = this.#current).value;
    }
  }

  async #follow<Data>(what: string, stream: Stream<Data>, decode: Decoder<Data, T>): Promise<void> {
    const { signal } = this.#stream.scope;
    const failures = new Failures(stream.transport, `cannot follow ${what}; the last value remains in use`, `can follow ${what} again`);
    while (!signal.aborted) {
      let data: Data | undefined;
      let hasEvent = false;
      try {
        data = await stream.read();
        hasEvent = true;
        this.#disconnected = undefined;
        failures.end();
      } catch (error) {
        if (!signal.aborted) failures.record(error);
        this.#disconnected = toError(error);
        await this.#cache?.review(error);
        await sleep(failures.pauseMs(), signal);
        if (signal.aborted) this.#disconnected = toError(signal.reason);
      }
      try {
        const next = data && (await decode(data));
        if (next) [this.#current, this.#invalid] = [next, undefined];
        if (data && !this.#invalid) this.#cache?.accept();
      } catch (error) {
        this.#invalid = toError(error);
        stream.transport.warn(`${what} is invalid; the last valid value remains in use`, error);
      }
      for (const wake of this.#readers.splice(0)) wake();
      if (hasEvent) await this.#cache?.save();
    }
  }
}

/**
 * Returns a decoder that converts each new state. It compares states, because the results of
 * `convert` can have private fields.
 */
export function decoder<Data, State, T>(stateOf: (data: Data) => State, convert: (state: State) => T | Promise<T>): Decoder<Data, T> {
  let last: [State] | undefined;
  let hasValue = false; // until then, a repeated invalid state must fail again
  return async (data) => {
    const state = stateOf(data);
    if (hasValue && isDeepStrictEqual([state], last)) return undefined;
    last = [state];
    const value = await convert(state);
    hasValue = true;
    return { value };
  };
}
