// Sends requests to the members: failover, retries, request IDs and logins.

import { randomUUID } from 'node:crypto';
import { AccessError, ClosedError, ConcordError, hasReason, isTemporary, LostError, toError, unavailable } from './errors.js';
import { Failures, type Log } from './failures.js';
import { Connections, type Attempt, type PlainRequest } from './http.js';
import { jwtSource } from './jwt.js';
import { Members, type Endpoint } from './members.js';
import { readToken, reloaded, type Settings } from './settings.js';
import { leaseNow, maxDelayMs, Scope, Semaphore, sleep, unlessAborted, type Abortable } from './signals.js';
import { delayMs, withQuery, type Request, type Schemas } from './wire.js';

/**
 * The time without data after which a member counts as paused. It grows if all members are that
 * slow.
 */
export const defaultPatienceMs = 2000;
const maxCalls = 32;
/**
 * Each open attempt of a renewal needs a connection. Two suffice for a slow cluster with one paused
 * member.
 */
const maxSlowAttempts = 2;

interface Limits extends Abortable {
  timeoutMs?: number;
  patienceMs?: number;
}

export class Transport implements Log {
  readonly connections: Connections;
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
  readonly #logins = new Map<Endpoint, Promise<void>>();
  readonly #tokenFailures = new Failures(this, 'the client keeps its old token', 'the client can read its token again');

  constructor(
    settings: Settings, readonly timeoutMs: number,
    readonly onError: (error: Error) => void, readonly onRecovery?: (message: string) => void,
  ) {
    this.#members = new Members(settings);
    this.#token = readToken(settings);
    this.#readJWT = settings.jwtSource ? jwtSource(settings.jwtSource) : undefined;
    this.#logsIn = this.#needsLogin = Boolean(settings.user || settings.jwtSource);
    this.connections = new Connections(this.#members);
  }

  async close(): Promise<void> {
    this.closing.abort(new ClosedError('the client is closed'));
    await Promise.all([...this.resources].map((resource) => resource.close()));
    this.#closed.abort(this.closing.signal.reason);
    clearTimeout(this.#renewal);
    for (const endpoint of this.#members.known) endpoint.closeIdle();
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
    // An old member would ignore the header for request IDs, but it rejects the parameter.
    if (sequence) request = withQuery(request, { 'request-id': `${sequence.client}:${++sequence.last}` });
    const scope = new Scope(limits.signal, this.#closed.signal);
    const timeoutMs = (limits.timeoutMs ?? this.timeoutMs) + delayMs(request);
    try {
      return await this.retry({ ...limits, timeoutMs, signal: scope.signal, request }, (attempt) => this.#sendOnce<T>(request, attempt));
    } finally {
      scope.detach();
      if (sequence) this.#sequences.push(sequence);
    }
  }

  /**
   * Like `send` without a timeout, but slow attempts stay open, and the first response counts. If
   * the whole cluster is slow, no later attempt would end earlier. Returns `leaseNow` before the
   * successful attempt.
   */
  async sendRenewal(request: Request, signal: AbortSignal, patienceMs: number): Promise<number> {
    const scope = new Scope(signal, this.#closed.signal);
    const open = new Set<Promise<number>>();
    const send = async (attempt: Attempt) => (await this.#sendOnce(request, attempt)).sentAt;
    let settle: (result: Promise<number>) => void;
    const firstResponse = new Promise<number>((resolve) => (settle = resolve));
    firstResponse.catch(() => undefined); // a rejection can come between two attempts
    try {
      return await this.retry({ signal: scope.signal, timeoutMs: Infinity, patienceMs, request }, (attempt) => {
        const mayStayOpen = open.size < maxSlowAttempts;
        const newest = send(mayStayOpen ? { ...attempt, patienceMs: maxDelayMs - delayMs(request) } : attempt);
        open.add(newest);
        void newest.then(() => true, (error) => error instanceof LostError).then((isDecisive) => {
          open.delete(newest);
          if (isDecisive) settle(newest);
        });
        return unlessSlow(Promise.race([firstResponse, newest]), attempt.patienceMs);
      });
    } finally {
      scope.abort();
    }
  }

  async #sendOnce<T>(request: Request, attempt: Attempt): Promise<{ body: T; sentAt: number }> {
    const sentAt = leaseNow();
    const response = await this.connections.open(request, attempt);
    return { body: await response.json<T>(attempt.patienceMs), sentAt };
  }

  /**
   * Calls `run` for one member after another, until it succeeds, fails permanently or times out.
   */
  async retry<T>(limits: Limits & { signal: AbortSignal; request?: Request }, run: (attempt: Attempt) => Promise<T>): Promise<T> {
    const { signal, timeoutMs = this.timeoutMs, patienceMs = defaultPatienceMs, request } = limits;
    const writes = request !== undefined && request.method !== 'GET';
    const started = performance.now();
    const elapsed = () => performance.now() - started;
    const failures = new Map<Endpoint, ConcordError>();
    let [outcomeUnknown, rejections, tries, lastToken] = [false, 0, 0, this.#token];
    const tried = new Set<Endpoint>(); // the failures of other calls must not keep this call from a member
    for (; ; tries++) {
      const endpoints = await this.#members.bestFirst(started + timeoutMs, signal);
      if (elapsed() >= timeoutMs || signal.aborted) break;
      const endpoint = endpoints.find((other) => !tried.has(other));
      if (!endpoint) {
        tried.clear();
        await sleep(Math.min(20 * tries, patienceMs / 2, timeoutMs - elapsed()) * (0.5 + Math.random() / 2), signal);
        continue;
      }
      if (outcomeUnknown && request?.once && lastToken !== this.#token && !this.#logsIn) {
        // Members store the result of a request ID for one token or user, so another token would
        // repeat the write.
        throw unavailable('the token was replaced during the call; the write may or may not have happened', { outcomeUnknown });
      }
      const leastMs = Math.min(patienceMs, timeoutMs / Math.min(3, endpoints.length));
      const attempt = { endpoint, signal, token: '', patienceMs: Math.min(timeoutMs - elapsed(), Math.max(leastMs, elapsed() / 2)) };
      try {
        if (this.#needsLogin) {
          await this.#awaitLogin(attempt, timeoutMs - elapsed());
          attempt.patienceMs = Math.min(attempt.patienceMs, timeoutMs - elapsed());
        }
        attempt.token = lastToken = this.#token;
        const result = await run(attempt);
        this.#lastSuccess = performance.now();
        this.hasWorked = true;
        return result;
      } catch (error) {
        if (!(error instanceof ConcordError)) throw error;
        outcomeUnknown ||= writes && error.outcomeUnknown;
        if (signal.aborted) break;
        if (error instanceof AccessError) this.#denier = endpoint;
        if (error instanceof AccessError && ++rejections <= 3 && this.#replaceToken(attempt.token, error)) continue;
        if (!isTemporary(error)) {
          // An earlier attempt can still wait in a member that is cut off, and members do not
          // retain errors.
          error.outcomeUnknown ||= outcomeUnknown;
          throw error;
        }
        if (attempt.patienceMs >= leastMs || !failures.has(endpoint)) failures.set(endpoint, error); // a short attempt hides the cause
        this.recordFailure(endpoint);
      }
      tried.add(endpoint);
    }
    throw signal.aborted ? abortReason(signal, outcomeUnknown) : timeoutError(failures, this.#members.problems, outcomeUnknown);
  }

  /**
   * Reports whether the member that has last denied access belongs to the cluster with this ID.
   * The result undefined means unknown.
   */
  async wasDeniedBy(cluster: string): Promise<boolean | undefined> {
    if (!this.#denier) return undefined;
    const request: Request = { method: 'GET', path: '/v1/login', headers: { 'Concord-Cluster': cluster } }; // needs no credentials
    try {
      await this.#sendOnce(request, { endpoint: this.#denier, token: '', patienceMs: defaultPatienceMs, signal: this.#closed.signal });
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

  recordFailure(endpoint: Endpoint): void {
    endpoint.failures++;
    endpoint.closeIdle(); // each of these connections could cost another timeout
    this.#members.refresh();
  }

  get settings(): Settings {
    return this.#members.settings;
  }

  get token(): string {
    return this.#token;
  }

  /**
   * Calls share the login at a member. It outlives a call whose timeout ends, so that a later call
   * can use it.
   */
  async #awaitLogin(attempt: Attempt, timeoutMs: number): Promise<void> {
    const { endpoint, signal } = attempt;
    const login = this.#logins.get(endpoint) ?? this.#logIn(attempt).finally(() => this.#logins.delete(endpoint));
    this.#logins.set(endpoint, login);
    const wait = new Scope(signal);
    void sleep(timeoutMs, wait.signal).then(() => wait.abort(unavailable('the login has not finished')));
    await unlessAborted(login, wait.signal).finally(() => wait.abort());
  }

  async #logIn({ endpoint, patienceMs }: Attempt): Promise<void> {
    const attempt = { endpoint, patienceMs: Math.max(patienceMs, defaultPatienceMs), token: '', signal: this.#closed.signal };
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
    await response.json(attempt.patienceMs);
    this.#token = /^concord[^=]*=([^;]*)/m.exec(response.cookies.join('\n'))?.[1] ?? '';
  }

  /**
   * Logs in, or extends the token of the attempt. An extended token remains the same, so streams
   * continue.
   */
  async #sendJWT(attempt: Attempt): Promise<void> {
    const jwt = await this.#readJWT?.(Math.max(attempt.patienceMs, defaultPatienceMs));
    const body = { jwt, token: attempt.token, awaits_jwt: Boolean(this.#renewal && this.settings.jwtSource?.startsWith('file:')) };
    const response = await this.connections.open({ method: 'POST', path: '/v1/login/jwt', body }, attempt);
    const { token, ttl_ms: ttlMs } = await response.json<Schemas['ExternalLogin']>(attempt.patienceMs);
    this.#token = token;
    this.#renewAfter(ttlMs / 3, ttlMs);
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

/** Rejects after a time, but lets the work behind `result` continue. */
async function unlessSlow<T>(result: Promise<T>, patienceMs: number): Promise<T> {
  const wait = new Scope();
  const timer = setTimeout(() => wait.abort(unavailable('no response', { outcomeUnknown: true })), patienceMs);
  return unlessAborted(result, wait.signal).finally(() => clearTimeout(timer));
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

function timeoutError(failures: Map<Endpoint, ConcordError>, problems: string[], outcomeUnknown: boolean): ConcordError {
  const outcome = outcomeUnknown ? '; the write may or may not have happened' : '';
  const causes = [...failures].map(([{ label, url }, error]) => `${label}: ${error.message}${tlsHint(url, error)}`);
  const reason = [...failures.values()].find((error) => error.reason !== 'OTHER')?.reason;
  const message = [`no member has completed the request in time${outcome}`, ...problems, ...causes].join('; ');
  return unavailable(message, { outcomeUnknown, reason });
}

function tlsHint({ protocol }: URL, { cause }: Error): string {
  const reset = (cause as NodeJS.ErrnoException | undefined)?.code === 'ECONNRESET';
  return protocol === 'http:' && reset ? ' (if the member uses TLS, set tlsCa or CONCORD_CLIENT_TLS_CA)' : '';
}
