// What a loop logs, and how long it pauses, while its attempts fail.

import { UnavailableError } from './errors.js';

const firstPauseMs = 1000;
const maxPauseMs = 10_000;
const reminderMs = 600_000;

export interface Log {
  warn(message: string, cause: unknown): void;
  recovered(message: string): void;
}

/**
 * The consecutive failed attempts of one loop. It logs the first one, a reminder every ten minutes,
 * and the next success.
 */
export class Failures {
  #attempts = 0;
  #began = 0;
  #loggedAt = 0;
  #pauseLimitMs = firstPauseMs;

  constructor(readonly log: Log, readonly failing: string, readonly recovered: string) {}

  record(error: unknown): void {
    const now = performance.now();
    this.#attempts++;
    if (this.#attempts === 1) {
      this.#began = this.#loggedAt = now;
      this.log.warn(this.failing, error);
    } else if (now - this.#loggedAt >= reminderMs) {
      this.#loggedAt = now;
      this.log.warn(`${this.failing} (${this.#summary()})`, error);
    }
    // During an outage, the transport has paused already, and the loop must resume promptly.
    const startsAgain = this.#attempts === 1 || error instanceof UnavailableError;
    this.#pauseLimitMs = startsAgain ? firstPauseMs : Math.min(2 * this.#pauseLimitMs, maxPauseMs);
  }

  /** Records a success. */
  end(): void {
    if (this.#attempts > 0) this.log.recovered(`${this.recovered} (${this.#summary()})`);
    this.#attempts = 0;
  }

  /**
   * Returns the time until the next attempt. Clients that have failed together get different
   * results.
   */
  pauseMs(): number {
    return this.#pauseLimitMs * (0.5 + Math.random() / 2);
  }

  #summary(): string {
    return `failed attempts: ${this.#attempts} in ${Math.round((performance.now() - this.#began) / 1000)} s`;
  }
}
