// The order of work after a failover: first the renewals, and then one stream after another.

import { aborted, Scope, sleep } from './signals.js';

const renewalWaitMs = 8000;
/** For each such number of waiting streams, one more resumes at the same time. */
const waitingPerTurn = 16;

export class Resumption {
  readonly #renewals = new Set<Promise<unknown>>();
  readonly #waiting = new Set<() => void>();
  readonly #resuming = new Set<() => void>();

  /** Marks a renewal as in progress. */
  track<T>(renewal: Promise<T>): Promise<T> {
    this.#renewals.add(renewal);
    return renewal.finally(() => this.#renewals.delete(renewal));
  }

  /** Calls `begin` when a stream may send a request. The signal ends the turn or the wait. */
  async takeTurn(begin: () => void, signal: AbortSignal): Promise<void> {
    if (this.#renewals.size > 0) {
      const timer = new Scope(signal);
      await Promise.race([Promise.allSettled(this.#renewals), sleep(renewalWaitMs, timer.signal)]);
      timer.abort();
    }
    if (signal.aborted) return;
    this.#waiting.add(begin);
    this.#admit();
    await aborted(signal);
    this.#waiting.delete(begin);
    this.#resuming.delete(begin);
    this.#admit();
  }

  #admit(): void {
    for (const begin of this.#waiting) {
      if (this.#resuming.size >= 1 + Math.floor(this.#waiting.size / waitingPerTurn)) return;
      this.#waiting.delete(begin);
      this.#resuming.add(begin);
      begin();
    }
  }
}
