import { NoResponseError } from './errors.js';
import type { Endpoint } from './members.js';
import type { Connection } from './pool.js';

/** The time without data after which a call tries another member too. */
export const defaultPatienceMs = 2000;
/** The time in which a handshake, or a request whose call has ended, can finish. */
export const lingerMs = 10_000;

/** One request of a call at one member. */
export class Attempt {
  readonly startedAt = performance.now();
  isRenewal = false;
  isFirst = true;
  /** A token of the budget has paid for the attempt, and for its connection. */
  isPaid = false;
  /** The attempt has the turn to repeat a handshake during an overload. */
  isRedial = false;
  /** Another connection to the endpoint is silent; the idle ones can lead to the same member. */
  needsNewConnection = false;
  /** Another connection to the endpoint has completed the call, so losing this one is free. */
  isReplaced = false;
  /** The request can finish after the end of its call, which saves its connection. */
  mayLinger = true;
  token = '';
  /** The time by which the request can take longer than others. */
  delayMs = 0;
  /** The time since which the member is silent. */
  heardAt = this.startedAt;
  /** Is undefined while another attempt can use the connection. */
  connection: Connection | undefined;
  isSent = false;
  /** The call has received the result, or has ended. */
  isSettled = false;
  /** The HTTP status, or 0 before the response. */
  status = 0;
  /** The end of the time in the header Retry-After. */
  retryAt = -Infinity;
  readonly #controller = new AbortController();

  constructor(readonly endpoint: Endpoint, readonly patienceMs = defaultPatienceMs) {}

  /** Aborts when nobody awaits the attempt any longer. */
  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  /** The time without data, beyond the time that the request itself needs. */
  get silenceMs(): number {
    return performance.now() - this.heardAt - this.delayMs;
  }

  get isOverdue(): boolean {
    return this.silenceMs >= this.patienceMs;
  }

  recordProgress(): void {
    this.heardAt = performance.now();
  }

  /** Ends the attempt, and closes its connection. */
  giveUp(): void {
    const { connection } = this;
    const costsToken = this.isOverdue && !this.isReplaced;
    if (connection?.isOpen && costsToken) this.endpoint.pool.recordGivenUp();
    this.#controller.abort(new NoResponseError('no response', { code: 'unavailable', outcomeUnknown: this.isSent }));
    connection?.close();
  }
}
