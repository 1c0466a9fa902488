// Decides which connections to an endpoint to replace after a member has refused to serve.
//
// Behind a proxy, a new connection can lead to another member. If all members refuse, new
// connections only add work, so they become rarer.

import type { Connection } from './pool.js';

const minPauseMs = 500;
const maxPauseMs = 5000;

export class Refusals {
  #suspectUntil = -Infinity;
  #firstReplacedAt = Infinity;
  #lastReplacedAt = -Infinity;

  /**
   * Suspects this connection, and all that have not worked more recently. They can lead to the same
   * member.
   */
  record(connection: Connection): void {
    this.#suspectUntil = Math.max(this.#suspectUntil, connection.workedAt);
  }

  recordSuccess(): void {
    this.#firstReplacedAt = Infinity;
  }

  suspects(connection: Connection): boolean {
    return connection.workedAt <= this.#suspectUntil;
  }

  /** Reports whether a new connection may replace a suspect one now, and counts it. */
  takeReplacement(): boolean {
    const futileMs = this.#lastReplacedAt - this.#firstReplacedAt;
    const pauseMs = Math.min(Math.max(futileMs / 2, minPauseMs), maxPauseMs);
    if (performance.now() < this.#lastReplacedAt + pauseMs) return false;
    this.#lastReplacedAt = performance.now();
    this.#firstReplacedAt = Math.min(this.#firstReplacedAt, this.#lastReplacedAt);
    return true;
  }
}
