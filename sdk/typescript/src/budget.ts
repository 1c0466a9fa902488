// Limits the work that timeouts cause, so that a slower cluster gets no more work.

import { Redials } from './redials.js';
import { Alarm } from './signals.js';

/** A response within this time shows that its member is not overloaded. */
export const promptMs = 1000;
const capacity = 6;
/** Only renewals can take these last tokens. */
const reserve = 3;
const refillMs = 5000;
const tokensPerResponse = 0.1;

/** The tokens of one client. Each piece of work that a timeout causes costs one. */
export class Budget {
  readonly redials = new Redials();
  readonly #waiting = new Set<Alarm>();
  #tokens = capacity;
  #countedAt = performance.now();

  /** Returns the time until a token is available at the latest, or 0. */
  delayMs({ isRenewal }: { isRenewal: boolean }): number {
    this.#add(0);
    const needed = isRenewal ? 1 : 1 + reserve;
    return Math.max(0, needed - this.#tokens) * refillMs;
  }

  take(work: { isRenewal: boolean }): boolean {
    if (this.delayMs(work) > 0) return false;
    this.#tokens--;
    return true;
  }

  /** Waits for a token outside the reserve and takes it, unless the signal aborts first. */
  async spend(signal: AbortSignal): Promise<void> {
    const work = { isRenewal: false };
    while (!signal.aborted && !this.take(work)) await this.wait(this.delayMs(work), signal);
  }

  recordPromptResponse(): void {
    this.#add(tokensPerResponse);
  }

  recordProgress(): void {
    if (this.redials.isOverloaded) this.wake();
    this.redials.recordProgress();
  }

  /** Resolves after a time, after `wake`, when the signal aborts, or when the alarm rings. */
  async wait(ms: number, signal: AbortSignal, alarm = new Alarm()): Promise<void> {
    this.#waiting.add(alarm);
    await alarm.wait(ms, signal);
    this.#waiting.delete(alarm);
  }

  /** Lets the waiting work ask again. It may find a token, or no longer need one. */
  wake(): void {
    for (const alarm of this.#waiting) alarm.ring();
  }

  #add(tokens: number): void {
    const countedAt = performance.now();
    const refill = (countedAt - this.#countedAt) / refillMs;
    this.#tokens = Math.min(capacity, this.#tokens + refill + tokens);
    this.#countedAt = countedAt;
  }
}
