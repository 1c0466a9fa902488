import { ClosedError, ConcordError, hasReason, PositionLostError, UnavailableError } from './errors.js';
import { Failures } from './failures.js';
import { Entry } from './keys.js';
import type { Abortable } from './signals.js';
import type { Stream } from './stream.js';
import type { Bytes, Schemas } from './wire.js';

export interface WatchOptions extends Abortable {
  key?: Bytes;
  prefix?: Bytes;
  /**
   * Starts with the current keys. If changes are no longer available, the watch delivers the
   * current keys again instead of failing.
   */
  initial?: boolean;
  /** Continues after the `position` of a batch, or after a revision. */
  after?: string | number | undefined;
}

/** A key after a change. A deleted key has an empty value. */
export type Change = Entry & { readonly deleted: boolean };

/** All changes of one revision. */
export interface Batch {
  changes: Change[];
  revision: number;
  /**
   * The batch contains the complete state, which replaces all earlier keys. This happens only with
   * `initial`.
   */
  reset: boolean;
  /** A new watch continues after this batch if it receives the position as `after`. */
  position: string;
}

/**
 * An iterator over batches of changes. It waits while the cluster is unavailable. Leaving a `for
 * await` loop closes it.
 */
export class Watch implements AsyncIterableIterator<Batch>, Disposable {
  readonly #stream: Stream<Schemas['Changes']>;
  readonly #batches: AsyncGenerator<Batch, undefined>;

  private constructor(stream: Stream<Schemas['Changes']>, first: Batch | undefined) {
    this.#stream = stream;
    this.#batches = this.#run(first);
  }

  /** @internal */
  static async start(stream: Stream<Schemas['Changes']>): Promise<Watch> {
    try {
      return new Watch(stream, await readBatch(stream));
    } catch (error) {
      stream.scope.abort();
      throw error;
    }
  }

  next(): Promise<IteratorResult<Batch, undefined>> {
    return this.#batches.next();
  }

  return(): Promise<IteratorResult<Batch, undefined>> {
    this.close();
    return this.#batches.return(undefined);
  }

  /** Ends the iteration without an error. */
  close(): void {
    this.#stream.scope.abort(new ClosedError('the watch is closed'));
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  [Symbol.dispose](): void {
    this.close();
  }

  async *#run(first: Batch | undefined): AsyncGenerator<Batch, undefined> {
    if (first) yield first;
    const failures = new Failures(this.#stream.transport, 'a watch waits for the cluster', 'a watch continues');
    for (;;) {
      try {
        const batch = await readBatch(this.#stream);
        failures.end();
        if (batch) yield batch;
      } catch (error) {
        if (error instanceof ClosedError) return;
        if (!(error instanceof UnavailableError) || this.#stream.scope.signal.aborted) {
          this.close();
          throw error;
        }
        failures.record(error);
      }
    }
  }
}

async function readBatch(stream: Stream<Schemas['Changes']>): Promise<Batch | undefined> {
  const data = await stream.read().catch((error: unknown) => {
    const lost = error instanceof ConcordError && hasReason(error, 'COMPACTED', 'FUTURE_REVISION', 'OTHER_CLUSTER');
    throw lost ? new PositionLostError(error.message, error) : error;
  });
  if (!data) return undefined;
  const changes = data.events.map((event) => Object.assign(new Entry(event), { deleted: event.type === 'delete' }));
  return { changes, revision: data.revision, reset: data.reset ?? false, position: stream.position ?? '' };
}
