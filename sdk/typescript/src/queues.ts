import { ClosedError, hasReason, toError, UnavailableError } from './errors.js';
import { Failures } from './failures.js';
import { acquire, type Keeper, type WaitOptions } from './keeper.js';
import { writeHeaders, type WriteOptions } from './keys.js';
import { Lock } from './locks.js';
import { Scope, sleep, type Abortable } from './signals.js';
import type { Transport } from './transport.js';
import { decodeField, decodeText, duration, encodeField, rejectUnknown, route } from './wire.js';
import type { Bytes, Query, Request, Schemas } from './wire.js';

/** The options apply to the jobs that one `Queue` object claims. */
export interface QueueOptions {
  /**
   * The time after which another worker receives the job of a crashed process. The default is 10
   * seconds.
   */
  ttlMs?: number;
  /**
   * The delay after the first failure, by default 1 second. It doubles after each further failure.
   */
  retryDelayMs?: number;
  /** The default is 5 minutes. */
  maxRetryDelayMs?: number;
  /** The number of failures after which a job becomes a dead letter. The default is no limit. */
  maxAttempts?: number;
}

export interface AddOptions extends WriteOptions {
  /** The queue ignores a second job with this ID, even if the first one is done. */
  id?: string;
  /** The time for which the queue stores the ID. The default is one day. */
  rememberMs?: number;
}

/**
 * A job that this process has claimed. End it with `done` or `fail`. `release` returns it without
 * counting the attempt.
 */
export class Job extends Lock {
  /** The ID, which is the same in each delivery. */
  readonly id: string;
  readonly data: Buffer;
  /** The number of this delivery, from 1. */
  readonly attempt: number;
  readonly #retries: Query;

  /** @internal */
  constructor(keeper: Keeper, body: Schemas['ClaimedJob'], retries: Query) {
    super(keeper, body);
    this.id = body.id;
    this.data = decodeField(body.data, body.data_base64);
    this.attempt = body.attempt;
    this.#retries = retries;
  }

  /** The data, decoded as UTF-8. */
  get text(): string {
    return this.data.toString();
  }

  /** Returns the data, decoded as JSON. */
  json(): unknown {
    return JSON.parse(decodeText(this.data));
  }

  /** Deletes the job. Rejects with `LostError` if another worker may have received it. */
  async done(): Promise<void> {
    await this.#report({ method: 'DELETE' });
  }

  /** Returns the job for a later attempt. After its last attempt, it becomes a dead letter. */
  async fail(reason: unknown = ''): Promise<void> {
    const text = reason instanceof Error ? String(reason) : toError(reason).message;
    const body: Schemas['JobFailure'] = { reason: Buffer.from(text.slice(0, 1000)).toString() || undefined };
    await this.#report({ method: 'PATCH', query: this.#retries, body });
  }

  /** Counts the attempt of a job that has not ended, because the block may have thrown. */
  override async [Symbol.asyncDispose](): Promise<void> {
    if (this.held) await this.fail('the block has ended without a call of done').catch(() => undefined); // the lease ends instead
    await super[Symbol.asyncDispose]();
  }

  async #report(request: Omit<Request, 'path'>): Promise<void> {
    const { keeper } = this;
    // If the client closes meanwhile, it must store the result before it revokes the lease. So must
    // a listener of the signal that releases the job.
    const result = keeper.withLease({ ...request, path: keeper.renewal.path, once: true });
    keeper.undo = result;
    keeper.stopHolding(); // another worker can receive the job before the response arrives
    try {
      await keeper.transport.send(result);
      [keeper.released, keeper.cleanup] = [true, []];
    } finally {
      keeper.undo = undefined;
      await keeper.release();
    }
  }
}

/**
 * A queue, shared with `concord queue`. Each job runs at least once, and has one worker at a time.
 */
export class Queue {
  readonly name: string;
  readonly #transport: Transport;
  readonly #ttlMs: number | undefined;
  readonly #retries: Query;

  /** @internal */
  constructor(transport: Transport, name: string, { ttlMs, retryDelayMs = 1000, maxRetryDelayMs, maxAttempts, ...rest }: QueueOptions) {
    rejectUnknown(rest);
    this.name = name;
    this.#transport = transport;
    this.#ttlMs = ttlMs;
    this.#retries = { 'retry-delay': duration(retryDelayMs), 'max-retry-delay': duration(maxRetryDelayMs), 'max-attempts': maxAttempts };
  }

  /**
   * Adds a job, and returns its ID. Returns undefined if a job with the same `id` was added before.
   */
  async add(data: Bytes, { id, rememberMs, signal, ...options }: AddOptions = {}): Promise<string | undefined> {
    const job = await this.#transport.call<Schemas['AddedJob']>({
      method: 'POST', path: route('queues', this.name), query: { id, remember: duration(rememberMs) },
      body: encodeField('data', data), headers: writeHeaders(options), once: true,
    }, signal);
    return job.added ? job.id : undefined;
  }

  /** Waits for a job. Returns undefined if `waitMs` passes first. */
  async claim(options: WaitOptions = {}): Promise<Job | undefined> {
    return this.#claim(options);
  }

  async #claim(options: WaitOptions, failures?: Failures): Promise<Job | undefined> {
    const path = route('queue-claims', this.name);
    const request: Request = { method: 'POST', path, query: { 'max-attempts': this.#retries['max-attempts'] } };
    const undo: Request = { method: 'PATCH', path, query: { interrupted: true }, once: true };
    const what = `the job in ${JSON.stringify(this.name)}`;
    const wait = { ttlMs: this.#ttlMs, ...options };
    const claimed = await acquire<Required<Schemas['Claim']>>(this.#transport, what, request, wait, undo, failures);
    return claimed && new Job(claimed[0], claimed[1].job, this.#retries);
  }

  /**
   * Runs one job after another. An error of the handler is reported to `onError`, and fails the
   * job. When the signal aborts or the client is closed, the promise resolves after the end of the
   * running handler.
   */
  async work(handler: (job: Job) => unknown, { signal, ...rest }: Abortable = {}): Promise<void> {
    rejectUnknown(rest);
    const worker = `the worker of ${JSON.stringify(this.name)}`;
    const failures = new Failures(this.#transport, `${worker} waits for the cluster`, `${worker} can receive jobs again`);
    for (;;) {
      try {
        for (let job; (job = await this.#claim({ signal }, failures)); ) await this.#run(job, handler, signal);
      } catch (error) {
        if (signal?.aborted || error instanceof ClosedError) return;
        if (!(error instanceof UnavailableError) && !hasReason(error, 'NO_SPACE')) throw error;
        failures.record(error);
      }
      const pause = new Scope(signal, this.#transport.closing.signal);
      await sleep(failures.pauseMs(), pause.signal);
      pause.detach();
    }
  }

  async #run(job: Job, handler: (job: Job) => unknown, signal?: AbortSignal): Promise<void> {
    const what = `attempt ${job.attempt} of job ${JSON.stringify(job.id)} in ${JSON.stringify(this.name)}`;
    try {
      await handler(job);
      if (!job.keeper.released) await job.done();
    } catch (error) {
      const stopped = signal?.aborted && (error === signal.reason || toError(error).name === 'AbortError');
      this.#transport.warn(`${what} ${stopped ? 'was stopped' : 'failed'}`, error);
      if (stopped || job.keeper.released) await job.release();
      else await job.fail(error).catch(() => undefined); // the end of the lease counts the attempt
    }
  }
}
