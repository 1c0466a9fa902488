// Tells the cluster which revision of a configuration this process uses. A failure never affects
// the program.

import { randomBytes } from 'node:crypto';
import { hostname } from 'node:os';
import { isDeepStrictEqual } from 'node:util';
import { defaultPatienceMs } from './attempt.js';
import { isTimeout, toError } from './errors.js';
import { sendAtExit } from './exit.js';
import { Failures } from './failures.js';
import { Scope, sleep } from './signals.js';
import type { Transport } from './transport.js';
import type { Request } from './wire.js';

const renewalMs = 5000;
/** A slow member needs time for a handshake and a response. A report expires after 20 s. */
const timeoutMs = 10_000;

export class Reporter {
  readonly #request: Request;
  readonly #state;
  #reason = '';
  #pause = new Scope();
  #running: Promise<void> | undefined;

  /** The report ends with the signal. */
  constructor(readonly transport: Transport, prefix: string, name: string, readonly signal: AbortSignal) {
    this.#request = { method: 'PUT', path: '/v1/readers', query: { id: randomBytes(8).toString('hex') } };
    this.#state = { name, prefixes: [prefix], instance: `${hostname()}, pid ${process.pid}`, revision: 0, rejected: 0, reason: '' };
  }

  /**
   * Returns the result of `parse`, and notes the reason of its failure. The reason omits values
   * and key names, because a reader of only one of the keys sees it.
   */
  async judge<T>(parse: () => T): Promise<Awaited<T>> {
    try {
      const value = await parse();
      this.#reason = '';
      return value;
    } catch (error) {
      this.#reason = toError(error).name || 'Error';
      throw error;
    }
  }

  /** Reports the last judgement for a revision. */
  record(revision: number): void {
    const before = { ...this.#state };
    Object.assign(this.#state, { reason: this.#reason }, this.#reason ? { rejected: revision } : { revision, rejected: 0 });
    if (!isDeepStrictEqual(this.#state, before)) this.#pause.abort();
    if (!this.#reason) this.#running ??= this.#run();
  }

  async close(): Promise<void> {
    await this.#running;
  }

  async #run(): Promise<void> {
    const { transport, signal } = this;
    transport.resources.add(this);
    const withdrawal: Request = { ...this.#request, method: 'DELETE' };
    const cancelAtExit = sendAtExit(() => transport.describe(withdrawal));
    // The renewals have a random phase, which a change does not move. One change reaches all
    // programs at once, and would otherwise synchronize their renewals.
    const phaseMs = Math.random() * renewalMs;
    const what = 'the state of the configuration';
    const failures = new Failures(transport, `cannot report ${what}`, `can report ${what} again`);
    let hasTimedOut = false;
    for (; !signal.aborted; this.#pause.abort()) {
      if (hasTimedOut) await transport.failover.budget.spend(signal);
      hasTimedOut = false;
      this.#pause = new Scope(signal);
      try {
        await transport.send({ ...this.#request, body: this.#state }, { signal, timeoutMs });
        failures.end();
      } catch (error) {
        hasTimedOut = isTimeout(error);
        if (!signal.aborted) failures.record(error);
      }
      await sleep(renewalMs - ((performance.now() + phaseMs) % renewalMs), this.#pause.signal);
    }
    await transport.send(withdrawal, { timeoutMs: defaultPatienceMs }).catch(() => undefined); // it expires
    cancelAtExit();
    transport.resources.delete(this);
  }
}
