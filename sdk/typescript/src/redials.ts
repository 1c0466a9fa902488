// Spaces repeated handshakes during an overload, which begins when handshakes have been late for
// some time without progress. A handshake is late if it times out although TCP has connected, and
// progress is a finished handshake or any response. One handshake per token can be the load
// that keeps a cluster from finishing any.

/** A proxy that has not yet noticed the failure of one member makes handshakes late for less. */
const overloadMs = 10_000;
const pauseMs = 20_000;
/** The time without a handshake after which the client forgets an overload. */
const quietMs = 30_000;

export class Redials {
  #progressAt = -Infinity;
  #firstLate = Infinity;
  #lastLate = -Infinity;
  #lastRedial = -Infinity;
  /** The last turn of each endpoint during the overload. */
  readonly #turns = new Map<object, number>();

  get isOverloaded(): boolean {
    return this.#lastLate - this.#firstLate >= overloadMs;
  }

  recordProgress(): void {
    this.#progressAt = performance.now();
    this.#forget();
  }

  recordLateHandshake(began: number): void {
    if (began < this.#progressAt) return;
    this.#forgetIfQuiet();
    this.#lastLate = performance.now();
    this.#firstLate = Math.min(this.#firstLate, this.#lastLate);
  }

  /** Returns the time until the client forgets the overload unless a handshake begins, or 0. */
  overloadLeftMs(): number {
    return this.isOverloaded ? Math.max(0, this.#quietAt() - performance.now()) : 0;
  }

  /** Returns the time until the next turn. Only an overload has turns. */
  turnDelayMs(): number {
    return this.overloadLeftMs() > 0 ? Math.max(0, this.#lastRedial + pauseMs - performance.now()) : Infinity;
  }

  /**
   * Returns the endpoint that has waited longest. Without turns, a member that keeps failing could
   * hide one that works.
   */
  takeTurn<T extends object>(endpoints: T[]): T {
    const lastTurn = (endpoint: T) => this.#turns.get(endpoint) ?? -Infinity;
    const next = endpoints.reduce((best, other) => (lastTurn(other) < lastTurn(best) ? other : best));
    this.#lastRedial = performance.now();
    this.#turns.set(next, this.#lastRedial);
    return next;
  }

  /** Records a repeated handshake outside an overload. */
  record(): void {
    this.#forgetIfQuiet();
    this.#lastRedial = performance.now();
  }

  #quietAt(): number {
    return Math.max(this.#lastLate, this.#lastRedial) + quietMs;
  }

  #forgetIfQuiet(): void {
    if (performance.now() >= this.#quietAt()) this.#forget();
  }

  #forget(): void {
    this.#firstLate = Infinity;
    this.#turns.clear();
  }
}
