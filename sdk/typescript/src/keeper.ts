// Renews one lease, and computes until when this process can rely on it.
//
// Each lock, job and registration has a new lease, which is revoked at its end. A delayed copy of a
// request therefore cannot affect a later owner.

import { randomBytes } from 'node:crypto';
import { defaultPatienceMs } from './attempt.js';
import { LockHeldError, LostError, toError, UnavailableError } from './errors.js';
import { Failures } from './failures.js';
import { leaseNow, maxDelayMs, Scope, sleep, unlessAborted, type Abortable } from './signals.js';
import type { Transport } from './transport.js';
import { duration, rejectUnknown, withQuery, type Request, type Schemas } from './wire.js';

/** The rest of the TTL is the time in which the owner stops its work. */
const trustedShare = 0.8;
const pollMs = 2000;
/** Timers stop while the machine is suspended, so the deadline is also checked at this interval. */
const resumeCheckMs = 250;
const expired = 'it was not renewed in time';

export interface LeaseOptions extends Abortable {
  /**
   * The time after which the cluster notices that this process has crashed. The default is 10
   * seconds, the minimum 1 second.
   */
  ttlMs?: number | undefined;
}

export interface WaitOptions extends LeaseOptions {
  /** The longest wait. The default is to wait without a limit, also during an outage. */
  waitMs?: number | undefined;
}

export class Keeper {
  readonly id = ((randomBytes(8).readBigUInt64BE() >> 1n) | 1n).toString(16).padStart(16, '0'); // members print 16 digits
  renewal: Request = { method: 'PUT', path: `/v1/leases/${this.id}` };
  cleanup: Request[] = [{ method: 'DELETE', path: `/v1/leases/${this.id}` }];
  /**
   * Returns a job without counting the attempt. After the delivery, only an orderly stop may do
   * this.
   */
  undo: Request | undefined;
  delivered = false;
  /** The owner has ended the lease before its loss. */
  released = false;

  /** Ends with the ownership, which is never later than the end of the renewals. */
  readonly #held = new Scope();
  readonly #renewing = new Scope();
  #ttlMs: number;
  #renewedAt = 0;
  #closing: Promise<void> | undefined;

  private constructor(readonly transport: Transport, readonly what: string, ttlMs: number) {
    this.#ttlMs = ttlMs;
  }

  static async start(transport: Transport, what: string, { ttlMs = 10_000, signal, ...rest }: LeaseOptions): Promise<Keeper> {
    rejectUnknown(rest);
    if (!(ttlMs >= 1000 && ttlMs <= maxDelayMs)) throw new RangeError('ttlMs must be between 1 second and 24 days');
    transport.closing.signal.throwIfAborted();
    const keeper = new Keeper(transport, what, ttlMs);
    const grant: Request = { method: 'POST', path: '/v1/leases', query: { id: keeper.id, ttl: duration(ttlMs) } };
    const { body, sentAt } = await transport.send<Schemas['GrantedLease']>(grant, { signal, patienceMs: keeper.#patienceMs });
    transport.closing.signal.throwIfAborted();
    [keeper.#ttlMs, keeper.#renewedAt] = [body.ttl_ms, sentAt];
    transport.resources.add(keeper);
    void keeper.#renew();
    return keeper;
  }

  /** The getter reads the clock, so the signal is also correct while the event loop is blocked. */
  get signal(): AbortSignal {
    this.#checkDeadline();
    return this.#held.signal;
  }

  withLease(request: Request): Request {
    return withQuery(request, { lease: this.id });
  }

  /**
   * Ends the ownership at the request of the owner, for whom this is no loss. The renewals continue
   * until `close`.
   */
  stopHolding(): void {
    this.released ||= !this.signal.aborted;
    this.#held.abort(this.#lostError('it was released'));
  }

  /** Like `close`, but at the request of the owner. */
  release(): Promise<void> {
    this.stopHolding();
    return this.close();
  }

  close(): Promise<void> {
    this.#end('the client was closed');
    return (this.#closing ??= this.#cleanUp());
  }

  get #remainingMs(): number {
    return this.#renewedAt + trustedShare * this.#ttlMs - leaseNow();
  }

  get #patienceMs(): number {
    return Math.min(defaultPatienceMs, Math.max(this.#ttlMs / 10, 200));
  }

  #checkDeadline(): void {
    if (this.#remainingMs <= 0) this.#end(expired);
  }

  #end(cause: string): void {
    if (this.delivered && (cause === expired || this.#remainingMs <= 0)) this.undo = undefined;
    const error = this.#lostError(cause);
    this.#held.abort(error);
    this.#renewing.abort(error);
  }

  #lostError(cause: string): LostError {
    return new LostError(`${this.what} is lost: ${cause}`, { reason: 'LOCK_LOST' });
  }

  #isRenewing(): boolean {
    this.#checkDeadline();
    return !this.#renewing.signal.aborted;
  }

  async #renew(): Promise<void> {
    const resumeCheck = setInterval(() => this.#checkDeadline(), resumeCheckMs);
    const { signal } = this.#renewing;
    while (this.#isRenewing()) {
      const deadline = setTimeout(() => this.#end(expired), this.#remainingMs);
      try {
        const jitter = 1 - Math.random() / 20; // clients that have started together drift apart
        await sleep(this.#renewedAt + (jitter * this.#ttlMs) / 4 - leaseNow(), signal);
        const sentAt = await this.transport.sendRenewal(this.renewal, signal, this.#patienceMs);
        if (this.#isRenewing()) this.#renewedAt = sentAt;
      } catch (error) {
        this.#end(toError(error).message);
      }
      clearTimeout(deadline);
    }
    clearInterval(resumeCheck);
  }

  async #cleanUp(): Promise<void> {
    const limits = { timeoutMs: Math.min(this.#ttlMs, this.transport.timeoutMs), patienceMs: this.#patienceMs };
    for (const request of this.undo ? [this.undo, ...this.cleanup] : this.cleanup) {
      try {
        await this.transport.send(request, limits);
      } catch (error) {
        if (error instanceof UnavailableError) break; // the lease expires instead
      }
    }
    this.transport.resources.delete(this);
  }
}

/**
 * Waits for a lock or a job. Returns its lease and the response, or undefined after `waitMs`. A
 * caller that repeats the call after errors passes its own `failures`.
 */
export async function acquire<T extends object>(
  transport: Transport, what: string, request: Request, { waitMs = Infinity, ...options }: WaitOptions, undo?: Request,
  failures = new Failures(transport, `the wait for ${what} continues after an error`, `the wait for ${what} works again`),
): Promise<[Keeper, T] | undefined> {
  if (typeof waitMs !== 'number' || Number.isNaN(waitMs)) throw new TypeError('waitMs must be a number');
  const deadline = performance.now() + waitMs;
  for (;;) {
    let keeper: Keeper | undefined;
    try {
      keeper = await Keeper.start(transport, what, options);
      keeper.undo = undo && keeper.withLease(undo);
      const body = await poll<T>(keeper, keeper.withLease(request), deadline, failures, options.signal);
      keeper.renewal = keeper.withLease({ method: 'PUT', path: request.path });
      keeper.delivered = body !== undefined;
      if (body) return [keeper, body];
      await unlessAborted(keeper.close(), options.signal);
      return undefined;
    } catch (error) {
      void keeper?.close();
      options.signal?.throwIfAborted();
      transport.closing.signal.throwIfAborted();
      const temporary = error instanceof LostError || error instanceof UnavailableError;
      // Without any response, the settings are probably wrong.
      if (!temporary || performance.now() >= deadline || !transport.hasWorked) throw error;
      failures.record(error);
      await sleep(100, options.signal);
    }
  }
}

/**
 * Uses short waits, which reveal a paused member. The lease keeps the place among the waiting
 * clients.
 */
async function poll<T extends object>(
  keeper: Keeper, request: Request, deadline: number, failures: Failures, signal?: AbortSignal,
): Promise<T | undefined> {
  do {
    const waitMs = Math.min(pollMs, Math.max(0, deadline - performance.now()));
    const response = await keeper.transport.send<T>({ ...request, waitMs }, { signal }).catch((error: unknown) => {
      if (!(error instanceof LockHeldError)) throw error;
    });
    keeper.signal.throwIfAborted();
    failures.end();
    if (response && Object.keys(response.body).length > 0) return response.body;
  } while (performance.now() < deadline);
  return undefined;
}
