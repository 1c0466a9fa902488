import { setMaxListeners } from 'node:events';
import os from 'node:os';
import { setTimeout as delay } from 'node:timers/promises';

export interface Abortable {
  /**
   * Ends the call, which then rejects with the reason of the signal. An aborted write may still
   * happen.
   */
  signal?: AbortSignal | undefined;
}

/** Node.js runs a timer with a longer delay immediately. */
export const maxDelayMs = 2 ** 31 - 1;

/**
 * Reads a monotonic clock in milliseconds. On Linux, it also runs while the machine is suspended,
 * and has steps of 10 ms.
 */
export function leaseNow(): number {
  return process.platform === 'linux' ? os.uptime() * 1000 : performance.now();
}

/**
 * A controller that also aborts with one of its parents, and then removes its listeners from them.
 * `AbortSignal.any` is slower, and keeps a signal with a listener for as long as a parent exists.
 */
export class Scope extends AbortController {
  readonly #parents: (AbortSignal | undefined)[];
  readonly #follow = () => this.abort(this.#parents.find((parent) => parent?.aborted)?.reason);

  constructor(...parents: (AbortSignal | undefined)[]) {
    super();
    this.#parents = parents;
    for (const signal of [this.signal, ...parents]) if (signal) setMaxListeners(0, signal);
    for (const parent of parents) parent?.addEventListener('abort', this.#follow);
    if (parents.some((parent) => parent?.aborted)) this.#follow();
  }

  override abort(reason?: unknown): void {
    this.detach();
    super.abort(reason);
  }

  detach(): void {
    for (const parent of this.#parents) parent?.removeEventListener('abort', this.#follow);
  }
}

/** Resolves after a time, or as soon as the signal aborts. */
export async function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  await delay(Math.min(Math.max(ms, 0), maxDelayMs), undefined, { signal }).catch(() => undefined);
}

/** Waits for a promise that other callers share, or rejects when the signal aborts. */
export async function unlessAborted<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (!signal) return promise;
  const scope = new Scope(signal);
  await Promise.race([promise, aborted(scope.signal)]).finally(() => scope.detach());
  signal.throwIfAborted();
  return promise;
}

export async function aborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) await new Promise((resolve) => signal.addEventListener('abort', resolve, { once: true }));
}

/** Ends the sleep of one waiter early. It costs less than a signal, whose abort creates errors. */
export class Alarm {
  hasRung = false;
  #wake: (() => void) | undefined;

  ring(): void {
    this.hasRung = true;
    this.#wake?.();
  }

  reset(): void {
    this.hasRung = false;
  }

  /** Resolves after a time, or as soon as the alarm has rung or the signal aborts. */
  async wait(ms: number, signal?: AbortSignal): Promise<void> {
    if (this.hasRung || signal?.aborted) return;
    await new Promise<void>((resolve) => {
      const wake = () => {
        clearTimeout(timer);
        signal?.removeEventListener('abort', wake);
        resolve();
      };
      const timer = setTimeout(wake, Math.min(Math.ceil(ms), maxDelayMs));
      signal?.addEventListener('abort', wake);
      this.#wake = wake;
    });
  }
}

/** Limits the number of concurrent calls. */
export class Semaphore {
  readonly #waiting = new Set<() => void>();
  #free: number;

  constructor(size: number) {
    this.#free = size;
  }

  async run<T>(action: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    const turn = this.#free-- > 0 ? Promise.resolve() : new Promise<void>((resolve) => this.#waiting.add(resolve));
    try {
      await unlessAborted(turn, signal);
      return await action();
    } finally {
      void turn.then(() => this.#release());
    }
  }

  #release(): void {
    this.#free++;
    const [next] = this.#waiting;
    if (next && this.#waiting.delete(next)) next();
  }
}
