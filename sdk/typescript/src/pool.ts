// The connections to one member. A handshake that its attempt no longer needs finishes for the next
// one.

import { Agent } from 'node:http';
import type { Socket } from 'node:net';
import { lingerMs, type Attempt } from './attempt.js';
import { promptMs, type Budget } from './budget.js';
import { NoResponseError, toError, unavailable } from './errors.js';
import { Refusals } from './refusals.js';
import { aborted } from './signals.js';

const maxIdle = 64;

/**
 * A socket with its own agent. A shared agent would choose the socket itself, and destroy a
 * handshake together with its request.
 */
export class Connection {
  readonly agent = new Agent({ keepAlive: true, maxSockets: 1 });
  /** Resolves at the end of the handshake, with its error if it has failed. */
  readonly handshake: Promise<Error | undefined>;
  /** The handshake of TCP is complete. */
  hasSocket = false;
  isReady = false;
  /** The start or the end of the handshake, or the last response but a failure of the member. */
  workedAt = performance.now();

  constructor(readonly socket: Socket) {
    Object.assign(this.agent, { createConnection: () => socket });
    socket.setNoDelay();
    socket.once('connect', () => (this.hasSocket = true));
    const giveUp = () => socket.destroy(new NoResponseError('no response', { code: 'unavailable' }));
    const timer = setTimeout(giveUp, lingerMs).unref();
    this.handshake = new Promise<Error | undefined>((resolve) => {
      socket.on('error', resolve);
      socket.once('close', () => resolve(new Error('the connection was closed')));
      socket.once('encrypted' in socket ? 'secureConnect' : 'connect', () => {
        this.isReady = true;
        this.workedAt = performance.now();
        resolve(undefined);
      });
    }).finally(() => clearTimeout(timer));
  }

  get isOpen(): boolean {
    return !this.socket.destroyed && this.socket.writable;
  }

  close(): void {
    this.socket.destroy();
  }
}

export class Pool {
  /** The connections that no attempt uses. Some can still be in their handshake. */
  #idle: Connection[] = [];
  #trustedSince = -Infinity;
  readonly #refusals = new Refusals();
  /** The connections that were closed after a timeout. The replacement of each costs a token. */
  #givenUp = 0;

  get hasTimedOut(): boolean {
    return this.#givenUp > 0;
  }

  /** Returns a connection whose handshake has finished. */
  async take(attempt: Attempt, budget: Budget, connect: () => Socket): Promise<Connection> {
    const start = () => this.#start(connect(), budget);
    for (;;) {
      attempt.signal.throwIfAborted();
      const idle = attempt.needsNewConnection ? undefined : this.#takeIdle();
      if (idle) return this.#finish(this.#reuseOrReplace(idle, start), attempt.signal);
      if (this.#mayConnect(attempt, budget)) return this.#finish(start(), attempt.signal);
      await budget.wait(budget.redials.overloadLeftMs() || budget.delayMs(attempt), attempt.signal);
    }
  }

  /** Keeps a connection for the next attempt. It no longer keeps the process alive. */
  release(connection: Connection): void {
    if (!connection.isOpen || this.#idle.length >= maxIdle) return connection.close();
    connection.socket.unref();
    this.#idle.push(connection);
  }

  recordSuccess(connection: Connection): void {
    connection.workedAt = performance.now();
    this.#refusals.recordSuccess();
  }

  recordRefusal(connection: Connection): void {
    this.#refusals.record(connection);
  }

  recordGivenUp(): void {
    this.#givenUp++;
  }

  /** Makes new connections free again, because the member no longer causes timeouts. */
  forgive(): void {
    this.#givenUp = 0;
  }

  /** Drops the idle connections and spare handshakes that have not worked since a time. */
  distrust(before: number): void {
    this.#trustedSince = before;
  }

  closeIdle(): void {
    for (const connection of this.#idle.splice(0)) connection.close();
  }

  #takeIdle(): Connection | undefined {
    for (const connection of this.#idle) if (connection.workedAt < this.#trustedSince) connection.close();
    this.#idle = this.#idle.filter((connection) => connection.isOpen);
    this.#idle.sort((a, b) => a.workedAt - b.workedAt);
    const lastReady = this.#idle.map((connection) => connection.isReady).lastIndexOf(true);
    return lastReady < 0 ? this.#idle.pop() : this.#idle.splice(lastReady, 1)[0];
  }

  #reuseOrReplace(connection: Connection, start: () => Connection): Connection {
    const isReplaced = connection.isReady && this.#refusals.suspects(connection) && this.#refusals.takeReplacement();
    if (!isReplaced) return connection;
    connection.close();
    return start();
  }

  #mayConnect(attempt: Attempt, budget: Budget): boolean {
    if (this.#givenUp === 0) return true;
    if (budget.redials.overloadLeftMs() > 0) return attempt.isRedial;
    if (!attempt.isPaid && !budget.take(attempt)) return false;
    this.#givenUp--;
    budget.redials.record();
    return true;
  }

  #start(socket: Socket, budget: Budget): Connection {
    const connection = new Connection(socket);
    const began = performance.now();
    void connection.handshake.then((error) => {
      if (!error) return budget.recordProgress();
      // A member whose own limit for the handshake has passed simply closes the connection.
      const isLate = error instanceof NoResponseError || performance.now() - began > promptMs;
      if (!isLate) return this.forgive();
      this.recordGivenUp();
      if (connection.hasSocket) budget.redials.recordLateHandshake(began);
    });
    return connection;
  }

  async #finish(connection: Connection, signal: AbortSignal): Promise<Connection> {
    connection.socket.ref();
    if (connection.isReady) return connection;
    const keep = () => this.release(connection);
    signal.addEventListener('abort', keep); // at once, so that the next attempt finds the handshake
    const cause = await Promise.race([connection.handshake, aborted(signal)]);
    signal.removeEventListener('abort', keep);
    signal.throwIfAborted();
    if (cause instanceof NoResponseError) throw cause;
    if (cause) throw unavailable(toError(cause).message, { cause });
    return connection;
  }
}
