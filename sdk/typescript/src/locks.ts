// Leases, locks and elections.

import type { Keeper, WaitOptions } from './keeper.js';
import type { Abortable } from './signals.js';
import { toBuffer, withQuery, type Schemas } from './wire.js';

export interface LockOptions extends WaitOptions {
  /** Holds the lock together with other shared holders. */
  shared?: boolean;
  /** Lets this number of clients hold the lock at the same time. */
  slots?: number;
}

/** A lease, a lock or a job, which is renewed in the background. */
export class Owned implements AsyncDisposable {
  readonly #keeper: Keeper;

  /** @internal */
  constructor(keeper: Keeper) {
    this.#keeper = keeper;
  }

  /** @internal */
  get keeper(): Keeper {
    return this.#keeper;
  }

  /**
   * Aborts with a `LostError` at the end of the ownership, at the latest a fifth of the TTL before
   * the lease can expire.
   */
  get signal(): AbortSignal {
    return this.#keeper.signal;
  }

  /**
   * Whether this process is still the owner. The result is also correct in code that blocks the
   * event loop.
   */
  get held(): boolean {
    return !this.signal.aborted;
  }

  /**
   * Gives up the ownership, and never rejects. If no member is available, the ownership ends after
   * the TTL.
   */
  release(): Promise<void> {
    return this.#keeper.release();
  }

  /** Calls `release`, and rejects with `LostError` if the ownership was lost earlier. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.release();
    if (!this.#keeper.released) this.signal.throwIfAborted();
  }
}

/** A lease. Its end deletes the keys that were written with `{ lease: lease.id }`. */
export class Lease extends Owned {
  get id(): string {
    return this.keeper.id;
  }
}

/**
 * A lock that this process holds. A write with `{ fence: lock }` happens only while the lock
 * exists.
 */
export class Lock extends Owned {
  /** The fencing token for other systems. Each later holder has a higher one. */
  readonly token: number;
  /** The value of the HTTP header Concord-Fence. */
  readonly fence: string;

  /** @internal */
  constructor(keeper: Keeper, body: Pick<Schemas['Lock'], 'token' | 'fence'>) {
    super(keeper);
    this.token = body.token;
    this.fence = body.fence;
  }
}

/** The lock of an election's leader. */
export class Leadership extends Lock {
  /** Replaces the value that other clients read. */
  async publish(value: string, { signal }: Abortable = {}): Promise<void> {
    await this.keeper.transport.call({ ...withQuery(this.keeper.renewal, { value: toBuffer(value) }), once: true }, signal);
  }
}

/** The value that the leader of an election has published, and its fencing token. */
export interface Leader {
  value: string;
  token: number;
}

export function decodeLeader({ locks }: Schemas['Locks']): Leader | undefined {
  const holder = locks.find((client) => client.held);
  return holder && { value: holder.value ?? '', token: holder.token };
}
