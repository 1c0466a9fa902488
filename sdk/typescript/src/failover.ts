// What the calls of a client know together: which member responds, and where a copy of a request is
// open.

import { lingerMs, type Attempt } from './attempt.js';
import { Budget } from './budget.js';
import type { Endpoint, Members } from './members.js';
import { Resumption } from './resumption.js';

const maxLingering = 32;
/**
 * A new copy can replace one that has been silent for this multiple of the patience. Its connection
 * may be dead.
 */
export const staleAfter = 3;
/**
 * For this multiple of the patience, other calls take a silent attempt for a slow one, and leave
 * its member to it.
 */
export const slowAfter = 2;

interface CopyPlan {
  endpoint: Endpoint;
  delayMs: number;
}

export class Failover {
  readonly budget = new Budget();
  readonly resumption = new Resumption();
  readonly #open = new Set<Attempt>();
  readonly #lingering = new Map<Attempt, NodeJS.Timeout>();
  /** The last copy that a timeout has caused at each member. */
  readonly #copies = new Map<Endpoint, Attempt>();
  readonly #respondedAt = new WeakMap<Endpoint, number>();
  #movedAt = -Infinity;

  constructor(readonly members: Members) {}

  close(): void {
    for (const attempt of this.#open) attempt.giveUp();
  }

  /** Marks an attempt as open until its work has ended. */
  track<T>(attempt: Attempt, work: Promise<T>): Promise<T> {
    this.#open.add(attempt);
    return work.finally(() => {
      this.#open.delete(attempt);
      clearTimeout(this.#lingering.get(attempt));
      this.#lingering.delete(attempt);
      this.budget.wake();
    });
  }

  settle(attempt: Attempt): void {
    attempt.isSettled = true;
    this.budget.wake();
  }

  /** Lets an attempt finish without its call, so that its connection remains. */
  leave(attempt: Attempt): void {
    const canFinish = attempt.mayLinger && attempt.isSent && this.#open.has(attempt);
    if (!canFinish || this.#lingering.size >= maxLingering) return attempt.giveUp();
    attempt.connection?.socket.unref();
    this.#lingering.set(attempt, setTimeout(() => attempt.giveUp(), lingerMs).unref());
  }

  /**
   * Returns the member for the next copy, and the time for which the open copies delay it. `own`
   * are the silent attempts of the call. An urgent call waits for no copy longer than its patience.
   */
  planCopy(endpoints: Endpoint[], patienceMs: number, own: Attempt[], isUrgent: boolean): CopyPlan | undefined {
    const awaited = [...this.#copies.values()].filter((copy) => !copy.isSettled);
    // All calls await the result of one copy, so that they need one token together.
    const sharedMs = Math.max(0, ...awaited.map((copy) => copy.startedAt + patienceMs - performance.now()));
    const plans = endpoints.map((endpoint) => {
      const last = this.#copies.get(endpoint);
      // A request that hangs everywhere must not take each token.
      const multiple = last && own.includes(last) ? staleAfter : slowAfter;
      const awaitsLast = !isUrgent && last && this.#isUnanswered(last);
      const lastMs = awaitsLast ? multiple * patienceMs - last.silenceMs : 0;
      const ignoredAt = last && !last.status ? last.startedAt : 0;
      return { endpoint, delayMs: Math.max(sharedMs, lastMs), ignoredAt };
    });
    return plans.sort((a, b) => a.delayMs - b.delayMs || a.ignoredAt - b.ignoredAt)[0];
  }

  /** Registers a paid attempt before its start. It replaces a stale one. */
  recordCopy(copy: Attempt): void {
    const last = this.#copies.get(copy.endpoint);
    if (last && this.#isUnanswered(last)) {
      copy.needsNewConnection = true;
      if (last.silenceMs >= staleAfter * copy.patienceMs) last.giveUp();
    }
    this.#copies.set(copy.endpoint, copy);
  }

  /**
   * Reports whether the best member has responded to another call while these attempts were
   * silent.
   */
  mayFollow(best: Endpoint, silent: Attempt[]): boolean {
    const atBest = silent.filter(({ endpoint }) => endpoint === best);
    if (atBest.length > 0) return atBest.every(({ heardAt }) => this.#movedAt > heardAt);
    const respondedAt = this.#respondedAt.get(best) ?? -Infinity;
    return silent.some(({ heardAt }) => respondedAt > heardAt);
  }

  /**
   * Records the attempt that has ended a call. The client moves to it if the current member has let
   * this call wait.
   */
  recordResponse(winner: Attempt, silent: Attempt[]): void {
    const overtaken = silent.filter((attempt) => attempt.startedAt < winner.startedAt && attempt.isOverdue);
    for (const attempt of overtaken) {
      const isAtCurrent = attempt.endpoint === this.members.ranked[0] && attempt.heardAt > this.#movedAt;
      if (isAtCurrent) this.#move(attempt, winner);
    }
    for (const attempt of silent) attempt.isReplaced = attempt.endpoint === winner.endpoint;
    winner.endpoint.failures = 0;
    this.#respondedAt.set(winner.endpoint, performance.now());
    this.settle(winner);
  }

  #move(overtaken: Attempt, winner: Attempt): void {
    if (winner.endpoint !== overtaken.endpoint) {
      this.members.recordFailure(overtaken.endpoint);
      this.members.chosen = winner.endpoint;
      this.#movedAt = performance.now();
    } else if (performance.now() - winner.startedAt < winner.patienceMs) {
      // The address works, so a load balancer or a firewall has lost the older connections.
      winner.endpoint.pool.distrust(winner.startedAt);
      this.#movedAt = performance.now();
    }
  }

  #isUnanswered(copy: Attempt): boolean {
    return this.#open.has(copy) && !copy.status;
  }
}
