// Spaces repeated handshakes during an overload, which begins when handshakes have been late for
// some time without progress. A handshake is late if it times out although TCP has connected, and
// progress is a finished handshake or any response. One handshake per token can be the load
// that keeps a cluster from finishing any.

/** A proxy that has not yet noticed the failure of one member makes handshakes late for less. */
const overloadMs = 10_000;
const pauseMs = 20_000;
/**
 * The time without a handshake after which the client forgets an overload. The endpoint whose turn
 * it is may no longer ask.
 */
const quietMs = 30_000;

export class Redials {
  #progressAt = -Infinity;
  #firstLate = Infinity;
  #lastLate = -Infinity;
  #lastRedial = -Infinity;
  /** The last redial of each pool that has asked for one during the overload. */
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

  /**
   * Returns the time until the next try, or 0. Without turns, a member that keeps failing could
   * hide one that works.
   */
  askForTurn(pool: object): number {
    this.#forgetIfQuiet();
    if (!this.isOverloaded) return 0;
    const own = this.#turns.get(pool) ?? -Infinity;
    this.#turns.set(pool, own);
    const isNext = own === Math.min(...this.#turns.values());
    const due = isNext ? this.#lastRedial + pauseMs : this.#quietAt();
    return Math.max(0, due - performance.now());
  }

  record(pool: object): void {
    this.#lastRedial = performance.now();
    if (this.isOverloaded) this.#turns.set(pool, this.#lastRedial);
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
