// Sends requests to the members: failover, retries, request IDs and logins.

import { randomUUID } from 'node:crypto';
import { Attempt, defaultPatienceMs, lingerMs } from './attempt.js';
import { Call, type Kind } from './call.js';
import { AccessError, ClosedError, ConcordError, hasReason, isTemporary, NoResponseError, toError, unavailable } from './errors.js';
import { Failover } from './failover.js';
import { Failures, type Log } from './failures.js';
import { Connections, type PlainRequest } from './http.js';
import { jwtSource } from './jwt.js';
import { Members, type Endpoint } from './members.js';
import { readToken, reloaded, type Settings } from './settings.js';
import { leaseNow, maxDelayMs, Scope, Semaphore, unlessAborted, type Abortable } from './signals.js';
import { delayMs, withQuery, type Request, type Schemas } from './wire.js';

const maxCalls = 32;
/**
 * A repeated wait for a lock or job asks for a prompt response, which other streams await. Without
 * any wait, it would lose its place.
 */
const shortWaitMs = 50;

interface Limits extends Abortable {
  timeoutMs?: number;
  patienceMs?: number;
  kind?: Kind;
}

interface RetryOptions<T> extends Limits {
  signal: AbortSignal;
  request?: Request;
  /** An open attempt with its remaining work, which competes with the new ones. */
  stalled?: { attempt: Attempt; work: Promise<T> } | undefined;
}

interface Login {
  attempt: Attempt;
  result: Promise<void>;
}

export class Transport implements Log {
  readonly connections: Connections;
  readonly failover: Failover;
  readonly resources = new Set<{ close(): Promise<void> }>();
  /** Aborts at the start of `close`. Requests that release resources are still possible then. */
  readonly closing = new Scope();
  /** These settings have reached a member, in this process or in one that has saved a cache. */
  hasWorked = false;

  readonly #closed = new Scope();
  readonly #members: Members;
  readonly #calls = new Semaphore(maxCalls);
  // Members retain only the latest results of each client ID, so each sequence has one open request
  // at most.
  readonly #sequences: { client: string; last: number }[] = [];
  readonly #readJWT: ((patienceMs: number) => Promise<string>) | undefined;
  readonly #logsIn: boolean;
  #renewal: NodeJS.Timeout | undefined;
  #token: string;
  #needsLogin: boolean;
  #lastSuccess = 0;
  #denier: Endpoint | undefined;
  /** The running logins, oldest first. */
  readonly #logins = new Set<Login>();
  readonly #tokenFailures = new Failures(this, 'the client keeps its old token', 'the client can read its token again');

  constructor(
    settings: Settings, readonly timeoutMs: number,
    readonly onError: (error: Error) => void, readonly onRecovery?: (message: string) => void,
  ) {
    this.#members = new Members(settings);
    this.#token = readToken(settings);
    this.#readJWT = settings.jwtSource ? jwtSource(settings.jwtSource) : undefined;
    this.#logsIn = this.#needsLogin = Boolean(settings.user || settings.jwtSource);
    this.failover = new Failover(this.#members);
    this.connections = new Connections(this.#members, this.failover.budget);
  }

  async close(): Promise<void> {
    this.closing.abort(new ClosedError('the client is closed'));
    await Promise.all([...this.resources].map((resource) => resource.close()));
    this.#closed.abort(this.closing.signal.reason);
    clearTimeout(this.#renewal);
    for (const { attempt } of this.#logins) attempt.giveUp();
    this.failover.close();
    this.connections.close();
  }

  /** Reports an error after which background work continues. */
  warn(message: string, cause: unknown): void {
    queueMicrotask(() => this.onError(new Error(`${message}: ${toError(cause).message}`, { cause })));
  }

  /** Reports the end of a failure of background work. */
  recovered(message: string): void {
    queueMicrotask(() => this.onRecovery?.(message));
  }

  /**
   * Returns the JSON response. The wait behind other calls counts towards the timeout only while
   * these calls fail.
   */
  async call<T>(request: Request, signal?: AbortSignal): Promise<T> {
    const started = performance.now();
    return this.#calls.run(async () => {
      this.closing.signal.throwIfAborted();
      const timeoutMs = Math.max(started, this.#lastSuccess) + this.timeoutMs - performance.now();
      return (await this.send<T>(request, { signal, timeoutMs })).body;
    }, signal);
  }

  /**
   * Returns the JSON response, and `leaseNow` before the successful attempt. The request does not
   * wait behind others.
   */
  async send<T>(request: Request, limits: Limits = {}): Promise<{ body: T; sentAt: number }> {
    const sequence = request.once && (this.#sequences.pop() ?? { client: randomUUID(), last: 0 });
    if (sequence) request = withQuery(request, { 'request-id': `${sequence.client}:${++sequence.last}` });
    const scope = new Scope(limits.signal, this.#closed.signal);
    const timeoutMs = (limits.timeoutMs ?? this.timeoutMs) + delayMs(request);
    const options = { kind: request.waitMs ? 'stream' : 'plain', ...limits, timeoutMs, signal: scope.signal, request } as const;
    try {
      return await this.retry(options, (attempt) => this.#sendOnce<T>(request, attempt));
    } finally {
      scope.detach();
      if (sequence) this.#sequences.push(sequence);
    }
  }

  /**
   * Like `send` without a timeout, but the request takes precedence over other work. Returns
   * `leaseNow` before the successful attempt.
   */
  async sendRenewal(request: Request, signal: AbortSignal, patienceMs: number): Promise<number> {
    const renewal = this.send(request, { signal, timeoutMs: Infinity, patienceMs, kind: 'renewal' });
    return (await this.failover.resumption.track(renewal)).sentAt;
  }

  async #sendOnce<T>(request: Request, attempt: Attempt): Promise<{ body: T; sentAt: number }> {
    if (request.waitMs && attempt.isFirst) attempt.mayLinger = false; // it could receive a job that nobody runs
    else if (request.waitMs) request = { ...request, waitMs: Math.min(request.waitMs, shortWaitMs) };
    const sentAt = leaseNow();
    const response = await this.connections.open(request, attempt);
    return { body: await response.json<T>(), sentAt };
  }

  /**
   * Calls `run` for one member after another, until an attempt succeeds or fails permanently, or
   * the call times out.
   */
  async retry<T>(options: RetryOptions<T>, run: (attempt: Attempt) => Promise<T>): Promise<T> {
    const { signal, timeoutMs = this.timeoutMs, patienceMs = defaultPatienceMs, kind = 'plain', request, stalled } = options;
    const writes = request !== undefined && request.method !== 'GET';
    let [hasUnknownError, rejections, lastToken] = [false, 0, this.#token];
    const isUnknown = (): boolean => writes && (hasUnknownError || call.silent.some((attempt) => attempt.isSent));
    const call = new Call(this.failover, { kind, signal, timeoutMs, patienceMs }, (attempt) => {
      const hasOtherToken = lastToken !== this.#token && !this.#logsIn;
      if (hasOtherToken && request?.once && isUnknown()) {
        // Members store the result of a request ID for one token or user, so another token would
        // repeat the write.
        throw unavailable('the token was replaced during the call; the write may or may not have happened', { outcomeUnknown: true });
      }
      attempt.token = lastToken = this.#token;
      for (const earlier of call.silent) {
        // It must not send the old token when it gets its connection.
        if (hasOtherToken && !earlier.isSent) earlier.token = lastToken;
      }
      return this.#runLoggedIn(run, attempt);
    });
    try {
      if (stalled) call.adopt(stalled.attempt, stalled.work);
      for (let ended; (ended = await call.nextEnded()); ) {
        const { attempt } = ended;
        try {
          const result = await ended.result;
          call.recordResponse(attempt);
          this.#lastSuccess = performance.now();
          this.hasWorked = true;
          return result;
        } catch (error) {
          if (!(error instanceof ConcordError)) throw error;
          hasUnknownError ||= error.outcomeUnknown;
          if (error instanceof AccessError) this.#denier = attempt.endpoint;
          const hasNewToken = error instanceof AccessError && ++rejections <= 3 && this.#replaceToken(attempt.token, error);
          if (hasNewToken) {
            call.repeat(attempt);
          } else if (isTemporary(error)) {
            call.recordFailure(attempt, error);
          } else {
            call.recordResponse(attempt);
            // Another attempt can still wait in a member that is cut off, and members do not retain
            // errors.
            error.outcomeUnknown ||= isUnknown();
            throw error;
          }
        }
      }
    } finally {
      call.end();
    }
    throw signal.aborted ? abortReason(signal, isUnknown()) : timeoutError(call, this.#members.problems, isUnknown());
  }

  async #runLoggedIn<T>(run: (attempt: Attempt) => Promise<T>, attempt: Attempt): Promise<T> {
    if (this.#needsLogin) {
      await this.#awaitLogin(attempt);
      attempt.recordProgress();
      attempt.needsNewConnection = false; // that of the login works
      attempt.token = this.#token;
    }
    return run(attempt);
  }

  /**
   * Reports whether the member that has last denied access belongs to the cluster with this ID.
   * The result undefined means unknown.
   */
  async wasDeniedBy(cluster: string): Promise<boolean | undefined> {
    if (!this.#denier) return undefined;
    const request: Request = { method: 'GET', path: '/v1/login', headers: { 'Concord-Cluster': cluster } }; // needs no credentials
    try {
      this.#closed.signal.throwIfAborted();
      const attempt = new Attempt(this.#denier);
      await within(defaultPatienceMs, attempt, this.#sendOnce(request, attempt));
      return true;
    } catch (error) {
      return hasReason(error, 'OTHER_CLUSTER') ? false : undefined;
    }
  }

  /** Returns one attempt of a request at the best member, or none if no member has an address. */
  describe(request: Request): PlainRequest[] {
    const [best] = this.#members.ranked;
    return best ? [this.connections.describe(request, best, this.#token)] : [];
  }

  get settings(): Settings {
    return this.#members.settings;
  }

  get token(): string {
    return this.#token;
  }

  /**
   * Calls share the newest login at an endpoint, but a paid copy starts its own. A login outlives
   * its call, for later ones.
   */
  async #awaitLogin(attempt: Attempt): Promise<void> {
    const newest = [...this.#logins].filter((login) => login.attempt.endpoint === attempt.endpoint).at(-1);
    const login = newest && !attempt.isPaid ? newest : this.#startLogin(attempt);
    try {
      await unlessAborted(login.result, attempt.signal);
    } catch (error) {
      attempt.status = login.attempt.status;
      attempt.retryAt = login.attempt.retryAt;
      throw error;
    }
  }

  #startLogin({ endpoint, isPaid, isRedial, isRenewal, needsNewConnection }: Attempt): Login {
    const attempt = Object.assign(new Attempt(endpoint), { isPaid, isRedial, isRenewal, needsNewConnection });
    const limitMs = Math.max(lingerMs, this.timeoutMs / 2);
    const result = within(limitMs, attempt, this.#logIn(attempt)).finally(() => this.#logins.delete(login));
    const login: Login = { attempt, result };
    this.#logins.add(login);
    return login;
  }

  async #logIn(attempt: Attempt): Promise<void> {
    try {
      await (this.#readJWT ? this.#sendJWT(attempt) : this.#sendPassword(attempt));
    } catch (error) {
      if (error instanceof ConcordError) error.outcomeUnknown = false; // the request of the caller was not sent
      if (!hasReason(error, 'AUTH_NOT_ENABLED')) throw error;
    }
    this.#needsLogin = false;
  }

  async #sendPassword(attempt: Attempt): Promise<void> {
    const { user, password } = this.settings;
    const request: Request = { method: 'POST', path: '/v1/login', body: { user, password }, headers: { 'Concord-Cookie': 'true' } };
    const response = await this.connections.open(request, attempt);
    await response.json();
    this.#acceptToken(attempt, /^concord[^=]*=([^;]*)/m.exec(response.cookies.join('\n'))?.[1] ?? '');
  }

  /**
   * Logs in, or extends the token of the attempt. An extended token remains the same, so streams
   * continue.
   */
  async #sendJWT(attempt: Attempt): Promise<void> {
    const jwt = await this.#readJWT?.(lingerMs);
    const body = { jwt, token: attempt.token, awaits_jwt: Boolean(this.#renewal && this.settings.jwtSource?.startsWith('file:')) };
    const response = await this.connections.open({ method: 'POST', path: '/v1/login/jwt', body }, attempt);
    const { token, ttl_ms: ttlMs } = await response.json<Schemas['ExternalLogin']>();
    if (this.#acceptToken(attempt, token)) this.#renewAfter(ttlMs / 3, ttlMs);
  }

  /**
   * Uses the token of a login, unless another login was faster. Calls and streams already use that
   * one.
   */
  #acceptToken(login: Attempt, token: string): boolean {
    const isFirst = this.#needsLogin || this.#token === login.token;
    if (isFirst) this.#token = token;
    return isFirst;
  }

  #renewAfter(delay: number, ttlMs: number): void {
    const { signal } = this.#closed;
    clearTimeout(this.#renewal);
    if (signal.aborted) return;
    this.#renewal = setTimeout(() => {
      // After a failure, a call reports the cause when the login has expired.
      this.retry({ signal, timeoutMs: Math.min(ttlMs / 3, 15_000) }, (attempt) => this.#sendJWT(attempt))
        .catch(() => this.#renewAfter(Math.min(ttlMs / 12, 60_000), ttlMs));
    }, delay).unref();
  }

  /** Reports whether the next attempt has another token. */
  #replaceToken(rejected: string, error: AccessError): boolean {
    if (this.#logsIn) {
      if (['AUTH_FAILED', 'LOGIN_REFUSED'].includes(error.reason) || (error.code === 'permission_denied' && rejected)) return false;
      if (this.#token === rejected) [this.#token, this.#needsLogin] = ['', true];
      return true;
    }
    try {
      this.#token = readToken(reloaded(this.settings));
      this.#tokenFailures.end();
    } catch (cause) {
      this.#tokenFailures.record(cause);
    }
    return this.#token !== rejected;
  }
}

/** Gives up an attempt that belongs to no call if its work takes too long. */
async function within<T>(ms: number, attempt: Attempt, work: Promise<T>): Promise<T> {
  const timer = setTimeout(() => attempt.giveUp(), Math.min(ms, maxDelayMs));
  return work.finally(() => clearTimeout(timer));
}

/**
 * The signals of a client and of a lock have a ConcordError as their reason, which must not claim
 * that nothing was changed.
 */
function abortReason(signal: AbortSignal, outcomeUnknown: boolean): unknown {
  const reason: unknown = signal.reason;
  if (!outcomeUnknown || !(reason instanceof ConcordError)) return reason;
  return new (reason.constructor as typeof ConcordError)(reason.message, { ...reason, outcomeUnknown });
}

function timeoutError<T>(call: Call<T>, problems: string[], outcomeUnknown: boolean): ConcordError {
  const silence = new NoResponseError('no response', { code: 'unavailable' });
  // An attempt that the timeout has cut short must not hide the cause.
  const failures = new Map([...call.silent.map(({ endpoint }) => [endpoint, silence] as const), ...call.failures]);
  const outcome = outcomeUnknown ? '; the write may or may not have happened' : '';
  const causes = [...failures].map(([{ label, url }, error]) => `${label}: ${error.message}${tlsHint(url, error)}`);
  const reason = [...failures.values()].find((error) => error.reason !== 'OTHER')?.reason;
  const message = [`no member has completed the request in time${outcome}`, ...problems, ...causes].join('; ');
  return unavailable(message, { outcomeUnknown, reason, ...(call.hasTimedOut && { cause: silence }) });
}

function tlsHint({ protocol }: URL, { cause }: Error): string {
  const reset = (cause as NodeJS.ErrnoException | undefined)?.code === 'ECONNRESET';
  return protocol === 'http:' && reset ? ' (if the member uses TLS, set tlsCa or CONCORD_CLIENT_TLS_CA)' : '';
}
