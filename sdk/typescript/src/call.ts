// Decides when and where a call sends its attempts.
//
// A timeout ends no attempt. It lets the call send a copy, which costs a token of the budget, and
// the first response counts. An attempt after a definite error is free.

import { Attempt } from './attempt.js';
import { NoResponseError, type ConcordError } from './errors.js';
import { slowAfter, staleAfter, type Failover } from './failover.js';
import type { Endpoint } from './members.js';
import { Alarm } from './signals.js';

/**
 * A `stream` is a new stream, or a wait for a lock or job. Each of its attempts but the first needs
 * a turn.
 */
export type Kind = 'plain' | 'renewal' | 'stream' | 'resumed stream';

interface Plan {
  kind: Kind;
  signal: AbortSignal;
  timeoutMs: number;
  patienceMs: number;
}

export class Call<T> {
  readonly failures = new Map<Endpoint, ConcordError>();
  /** The attempts without a response or a definite error, also those that were given up. */
  silent: Attempt[] = [];
  readonly #failover: Failover;
  readonly #run: (attempt: Attempt) => Promise<T>;
  readonly #plan: Plan;
  readonly #deadline: number;
  readonly #open = new Set<Attempt>();
  readonly #ended: { attempt: Attempt; result: Promise<T> }[] = [];
  readonly #alarm = new Alarm();
  /** `attempt` is the first one in the turn. Further ones do not extend the turn. */
  #turn: { controller: AbortController; hasBegun: boolean; attempt?: Attempt } | undefined;
  #tries = 0;
  /** The next attempt is the first, or follows a definite error. */
  #isFree = true;
  /** The members whose last attempt is silent. */
  readonly #awaited = new Set<Endpoint>();
  /**
   * The members with a definite error in this round. The failures of other calls must not keep this
   * call from a member.
   */
  readonly #refused = new Set<Endpoint>();
  /** The members to which this call could not connect. */
  readonly #down = new Set<Endpoint>();
  #nextRoundAt = Infinity;
  readonly #retryAt = new Map<Endpoint, number>();

  constructor(failover: Failover, plan: Plan, run: (attempt: Attempt) => Promise<T>) {
    this.#failover = failover;
    this.#plan = plan;
    this.#run = run;
    this.#deadline = performance.now() + plan.timeoutMs;
  }

  /** Whether a silent member has used up the time, and not a series of definite errors. */
  get hasTimedOut(): boolean {
    return this.silent.some((attempt) => attempt.isOverdue || this.failures.size === 0);
  }

  /** Continues an open attempt as the first one. */
  adopt(attempt: Attempt, work: Promise<T>): void {
    this.#isFree = false;
    this.#add(attempt, work);
  }

  /** Sends attempts until one has ended. Returns undefined after the timeout or an abort. */
  async nextEnded(): Promise<{ attempt: Attempt; result: Promise<T> } | undefined> {
    const { signal } = this.#plan;
    while (!signal.aborted) {
      this.#alarm.reset();
      const ended = this.#ended.shift();
      if (ended) {
        this.#open.delete(ended.attempt);
        return ended;
      }
      if (this.#turnLeftMs() <= 0) this.#endTurn();
      const leftMs = this.#deadline - performance.now();
      const awaited = [...this.#open].filter((attempt) => leftMs > 0 || attempt.status); // a response that arrives can finish
      const patienceMs = Math.max(0, ...awaited.map((attempt) => attempt.patienceMs - attempt.silenceMs));
      if (patienceMs > 0) await this.#alarm.wait(leftMs > 0 ? Math.min(leftMs, patienceMs, this.#turnLeftMs()) : patienceMs, signal);
      else if (leftMs <= 0) break;
      else if (this.#hasTurn()) await this.#sendOrWait();
      else await this.#alarm.wait(leftMs, signal);
    }
    return undefined;
  }

  /** Records the attempt whose result ends the call. */
  recordResponse(attempt: Attempt): void {
    this.silent = this.silent.filter((other) => other !== attempt);
    this.#failover.recordResponse(attempt, this.silent);
  }

  /** Permits another attempt for free. */
  repeat(attempt: Attempt): void {
    this.silent = this.silent.filter((other) => other !== attempt);
    this.#awaited.delete(attempt.endpoint);
    this.#isFree = true;
    this.#failover.settle(attempt);
  }

  recordFailure(attempt: Attempt, error: ConcordError): void {
    this.failures.set(attempt.endpoint, error);
    this.#endTurn();
    if (error instanceof NoResponseError) return this.#failover.settle(attempt);
    if (!attempt.isSent && attempt.status === 0) this.#down.add(attempt.endpoint);
    this.repeat(attempt);
    this.#refused.add(attempt.endpoint);
    this.#retryAt.set(attempt.endpoint, attempt.retryAt);
    const enforcesLimit = attempt.status === 429; // such a member works
    if (!enforcesLimit) this.#failover.members.recordFailure(attempt.endpoint);
  }

  end(): void {
    this.#endTurn();
    for (const attempt of this.#open) {
      this.#failover.settle(attempt);
      if (this.#plan.signal.aborted) attempt.giveUp();
      else this.#failover.leave(attempt);
    }
  }

  #hasTurn(): boolean {
    const { kind } = this.#plan;
    const needsTurn = kind === 'resumed stream' || (kind === 'stream' && this.#tries > 0);
    if (!needsTurn) return true;
    if (!this.#turn) {
      const turn = { controller: new AbortController(), hasBegun: false };
      const begin = () => {
        turn.hasBegun = true;
        this.#alarm.ring();
      };
      this.#turn = turn;
      void this.#failover.resumption.takeTurn(begin, turn.controller.signal);
      return false;
    }
    return this.#turn.hasBegun;
  }

  #turnLeftMs(): number {
    const attempt = this.#turn?.attempt;
    if (!attempt) return Infinity;
    // `planCopy` already keeps other copies from a slow member.
    const multiple = attempt.isPaid ? 1 : slowAfter;
    return multiple * attempt.patienceMs - attempt.silenceMs;
  }

  #endTurn(): void {
    this.#turn?.controller.abort();
    this.#turn = undefined;
  }

  async #sendOrWait(): Promise<void> {
    const { members, budget } = this.#failover;
    const { signal } = this.#plan;
    if (this.silent.length > 0) members.refresh(); // the cluster may have other addresses now
    const endpoints = await members.bestFirst(this.#deadline, signal);
    const leftMs = this.#deadline - performance.now();
    const isOutdated = this.#alarm.hasRung || signal.aborted || leftMs <= 0;
    if (isOutdated) return;
    const delayMs = this.#send(endpoints);
    if (delayMs <= 0) return;
    if (!this.#turn?.attempt) this.#endTurn();
    await budget.wait(Math.min(delayMs, leftMs, this.#turnLeftMs()), signal, this.#alarm);
  }

  /** Starts an attempt and returns 0, or returns the time after which that may be possible. */
  #send(endpoints: Endpoint[]): number {
    if (!this.#isFree || performance.now() >= this.#nextRoundAt) {
      this.#refused.clear();
      this.#nextRoundAt = Infinity;
    }
    const usable = endpoints.filter((endpoint) => this.#isUsable(endpoint));
    const timedOut = usable.filter(({ pool }) => pool.hasTimedOut);
    const redialDelayMs = timedOut.length > 0 ? this.#failover.budget.redials.turnDelayMs() : Infinity;
    if (redialDelayMs === 0) return this.#sendRedial(timedOut, endpoints);
    return Math.min(this.#sendAmong(usable, endpoints), redialDelayMs);
  }

  /** The turn of an overload costs no token, because copies can take each one. */
  #sendRedial(candidates: Endpoint[], endpoints: Endpoint[]): number {
    const redial = this.#attempt(this.#failover.budget.redials.takeTurn(candidates), endpoints);
    redial.isRedial = true;
    redial.isPaid = true;
    redial.needsNewConnection = true;
    return this.#start(redial);
  }

  #sendAmong(usable: Endpoint[], endpoints: Endpoint[]): number {
    const untried = usable.filter((endpoint) => !this.#awaited.has(endpoint));
    if (this.#isFree && untried[0]) {
      this.#isFree = false;
      return this.#start(this.#attempt(untried[0], endpoints));
    }
    const [best] = usable;
    if (this.#isFree || !best) this.#planRound();
    const untilRoundMs = this.#nextRoundAt - performance.now();
    if (this.silent.length === 0 || !best) return untilRoundMs;
    if (best === endpoints[0] && this.#failover.mayFollow(best, this.silent)) return this.#start(this.#attempt(best, endpoints));
    // While the other members refuse, as in an election, one of them will probably be first.
    const isStale = this.silent.every((attempt) => attempt.silenceMs >= staleAfter * attempt.patienceMs);
    const awaitsElection = this.#isFree && !isStale;
    if (awaitsElection && !this.#isUrgent(endpoints)) return untilRoundMs;
    return Math.min(this.#sendCopy(untried.length > 0 ? untried : usable, endpoints), untilRoundMs);
  }

  #sendCopy(candidates: Endpoint[], endpoints: Endpoint[]): number {
    const { budget } = this.#failover;
    const work = { isRenewal: this.#plan.kind === 'renewal' };
    const plan = this.#failover.planCopy(candidates, this.#patienceAmong(endpoints), this.silent, this.#isUrgent(endpoints));
    if (!plan) return Infinity;
    if (plan.delayMs > 0 || !budget.take(work)) return Math.max(plan.delayMs, budget.delayMs(work));
    const copy = this.#attempt(plan.endpoint, endpoints);
    copy.isPaid = true;
    copy.needsNewConnection = this.silent.some(({ endpoint }) => endpoint === plan.endpoint);
    this.#failover.recordCopy(copy);
    return this.#start(copy);
  }

  /** Whether a renewal has no second endpoint, so that only a new connection can help. */
  #isUrgent(endpoints: Endpoint[]): boolean {
    const reachable = endpoints.filter((endpoint) => !this.#down.has(endpoint));
    return this.#plan.kind === 'renewal' && reachable.length <= 1;
  }

  #isUsable(endpoint: Endpoint): boolean {
    return !this.#refused.has(endpoint) && (this.#retryAt.get(endpoint) ?? -Infinity) <= performance.now();
  }

  #planRound(): void {
    if (this.#nextRoundAt !== Infinity) return;
    this.#tries++;
    this.#nextRoundAt = performance.now() + Math.min(20 * this.#tries, this.#plan.patienceMs / 2) * (0.5 + Math.random() / 2);
  }

  /** A call with a short timeout must still have time for three members. */
  #patienceAmong(endpoints: Endpoint[]): number {
    return Math.min(this.#plan.patienceMs, this.#plan.timeoutMs / Math.min(3, endpoints.length));
  }

  #attempt(endpoint: Endpoint, endpoints: Endpoint[]): Attempt {
    const attempt = new Attempt(endpoint, this.#patienceAmong(endpoints));
    attempt.isRenewal = this.#plan.kind === 'renewal';
    attempt.isFirst = this.#tries === 0;
    return attempt;
  }

  #start(attempt: Attempt): number {
    this.#add(attempt, this.#run(attempt));
    if (this.#turn) this.#turn.attempt ??= attempt;
    return 0;
  }

  #add(attempt: Attempt, work: Promise<T>): void {
    const result = this.#failover.track(attempt, work);
    const end = () => {
      this.#ended.push({ attempt, result });
      this.#alarm.ring();
    };
    void result.then(end, end);
    this.#open.add(attempt);
    this.silent.push(attempt);
    this.#awaited.add(attempt.endpoint);
    this.#tries++;
  }
}
