// Values that follow the cluster: configuration, the leader of an election, and the instances of a
// service.

import { isDeepStrictEqual } from 'node:util';
import { ClosedError, toError } from './errors.js';
import { Failures } from './failures.js';
import { sleep, unlessAborted } from './signals.js';
import type { Stream } from './stream.js';
import { defaultPatienceMs } from './transport.js';

/** Converts an event to the new value. It returns undefined if nothing has changed. */
export type Decoder<Data, T> = (data: Data) => Promise<{ value: T } | undefined>;

/**
 * A value that is updated in the background. Iteration yields the current value, and then the
 * latest value after each change. A slow reader skips values. The `signal` of the call ends only
 * the wait for the first value; `close` stops the updates.
 */
export class Live<T> implements AsyncIterable<T>, Disposable {
  readonly #stream: Stream<unknown>;
  readonly #readers: (() => void)[] = [];
  #current: { value: T };
  #invalid: Error | undefined;
  #disconnected: Error | undefined;

  private constructor(stream: Stream<unknown>, first: { value: T }) {
    this.#stream = stream;
    this.#current = first;
  }

  /** @internal */
  static async start<Data, T>(what: string, stream: Stream<Data>, decode: Decoder<Data, T>, signal?: AbortSignal): Promise<Live<T>> {
    try {
      for (;;) {
        const next = stream.read().then((data) => data && decode(data));
        const first = await unlessAborted(next, signal);
        if (!first) continue;
        const live = new Live(stream, first);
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
      try {
        data = await stream.read();
        this.#disconnected = undefined;
        failures.end();
      } catch (error) {
        if (!signal.aborted) failures.record(error);
        this.#disconnected = toError(error);
        await sleep(failures.pauseMs(), signal);
        if (signal.aborted) this.#disconnected = toError(signal.reason);
      }
      try {
        const next = data && (await decode(data));
        if (next) [this.#current, this.#invalid] = [next, undefined];
      } catch (error) {
        this.#invalid = toError(error);
        stream.transport.warn(`${what} is invalid; the last valid value remains in use`, error);
      }
      for (const wake of this.#readers.splice(0)) wake();
    }
  }
}

/**
 * Returns a decoder that converts each new state. It compares states, because the results of
 * `convert` can have private fields.
 */
export function decoder<Data, State, T>(stateOf: (data: Data) => State, convert: (state: State) => T | Promise<T>): Decoder<Data, T> {
  let last: [State] | undefined;
  return async (data) => {
    const state = stateOf(data);
    if (isDeepStrictEqual([state], last)) return undefined;
    last = [state];
    return { value: await convert(state) };
  };
}
