// Server-sent events that continue at another member.

import type { Attempt } from './attempt.js';
import { AccessError, ConcordError, fromJSON, hasReason, isTemporary, toError, unavailable } from './errors.js';
import type { Response } from './http.js';
import type { Endpoint } from './members.js';
import { Alarm, Scope, sleep } from './signals.js';
import type { Transport } from './transport.js';
import { withQuery, type Request, type Schemas } from './wire.js';

const heartbeat = '1s';
const silenceMs = 3000;
/** Requests the whole state. A position without a digest would hide a restore. */
const download = { digest: undefined, after: undefined };

interface Event {
  id: string | undefined;
  data: unknown;
}

/** One connection of a stream. */
interface Source {
  attempt: Attempt;
  events: AsyncGenerator<Event, never>;
}

export class Stream<Data> {
  /** Aborting it closes the stream. */
  readonly scope: Scope;
  /** Since when and why the stream has no connection. */
  interruption: { since: number; error: Error } | undefined;
  /**
   * Returns the digest of the state that the events so far have built. After a lost connection, a
   * member sends the whole state again unless it finds that the digest is correct.
   */
  digest: (() => string | undefined) | undefined;
  readonly #request: Request;
  /**
   * The last attempt with a digest at each member. If it was too slow, the next one there downloads
   * the state.
   */
  readonly #digestAttempts = new Map<Endpoint, Attempt>();
  #source: Source | undefined;

  constructor(readonly transport: Transport, request: Request, signal?: AbortSignal, public position?: string) {
    this.#request = request;
    this.scope = new Scope(signal, transport.closing.signal);
    this.scope.signal.addEventListener('abort', () => this.#source?.attempt.giveUp());
  }

  /**
   * Returns the data of the next event, or undefined if it has only a position. The stream remains
   * usable after an error. `timeoutMs` limits the attempts to connect.
   */
  async read(timeoutMs = this.transport.timeoutMs): Promise<Data | undefined> {
    const { id, data } = await this.#readEvent(timeoutMs);
    this.position = id ?? this.position;
    return data as Data | undefined;
  }

  async #readEvent(timeoutMs: number): Promise<Event> {
    const { signal } = this.scope;
    signal.throwIfAborted();
    const source = this.#source;
    if (!source) return this.#reconnect(timeoutMs);
    const next = source.events.next();
    if (await staysSilent(source.attempt, next)) {
      this.interruption = { since: performance.now(), error: unavailable('no response') };
      return this.#reconnect(timeoutMs, { source, next });
    }
    try {
      return (await next).value;
    } catch (error) {
      this.#source = undefined;
      // Only the next request shows whether the access has ended, or just one login.
      const noLogin = error instanceof AccessError && unavailable('the member has ended the stream, and no new login has succeeded yet');
      this.interruption = { since: performance.now(), error: noLogin || toError(error) };
      signal.throwIfAborted();
      if (isTemporary(error)) this.transport.failover.members.recordFailure(source.attempt.endpoint);
      else if (!isCurable(error)) throw error;
    }
    await sleep(50, signal);
    return this.#reconnect(timeoutMs);
  }

  /**
   * Returns the first event of a new connection, or the next one of the stalled connection if that
   * is faster.
   */
  async #reconnect(timeoutMs: number, old?: { source: Source; next: Promise<{ value: Event }> }): Promise<Event> {
    const { signal } = this.scope;
    const digest = this.interruption && this.digest?.();
    const request = withQuery(this.#request, { heartbeat, after: this.position, digest });
    const kind = this.interruption ? 'resumed stream' : 'stream';
    const stalled = old && {
      attempt: old.source.attempt,
      work: old.next.then(
        ({ value }) => ({ source: old.source, event: value }),
        (error: unknown) => Promise.reject(isCurable(error) ? unavailable(toError(error).message) : toError(error)),
      ),
    };
    this.#source = undefined;
    const { source, event } = await this.transport.retry({ signal, timeoutMs, kind, stalled }, async (attempt) => {
      attempt.mayLinger = false;
      const events = readEvents(await this.#open(request, attempt));
      return { source: { attempt, events }, event: (await events.next()).value };
    });
    if (signal.aborted) source.attempt.giveUp();
    this.#source = source;
    this.interruption = undefined;
    this.#digestAttempts.clear();
    return event;
  }

  async #open(request: Request, attempt: Attempt): Promise<Response> {
    const { connections } = this.transport;
    const earlier = this.#digestAttempts.get(attempt.endpoint);
    this.#digestAttempts.delete(attempt.endpoint); // if the download fails too, the digest was not the cause
    if (earlier?.isSent) request = withQuery(request, download);
    const hasDigest = Boolean(request.query?.digest);
    if (hasDigest) this.#digestAttempts.set(attempt.endpoint, attempt);
    try {
      return await connections.open(request, attempt);
    } catch (error) {
      if (!(error instanceof ConcordError)) throw error;
      const isSlow = error.outcomeUnknown && performance.now() - attempt.startedAt > attempt.patienceMs / 2;
      const isRefused = !isTemporary(error) && !(error instanceof AccessError);
      if (!isSlow) this.#digestAttempts.delete(attempt.endpoint);
      if (hasDigest && isRefused) return connections.open(withQuery(request, download), attempt);
      throw error;
    }
  }
}

/** Reports whether a login or a reset can help after this end of a stream. */
function isCurable(error: unknown): boolean {
  return error instanceof AccessError || hasReason(error, 'COMPACTED');
}

/** Waits for the next event, and reports whether the connection has become silent first. */
async function staysSilent(attempt: Attempt, next: Promise<unknown>): Promise<boolean> {
  const ended = new Alarm();
  const ring = () => ended.ring();
  void next.then(ring, ring);
  // The program may not have read for a while, so the first wait has the full length.
  for (let leftMs = silenceMs; leftMs > 0 && !ended.hasRung; leftMs = silenceMs - attempt.silenceMs) await ended.wait(leftMs);
  return !ended.hasRung;
}

/** Yields the events of one connection. The parts of a large state are joined. */
async function* readEvents(response: Response): AsyncGenerator<Event, never> {
  const parts: Schemas['Changes'][] = [];
  for await (const fields of readFields(response)) {
    const id = fields.get('id');
    const data: unknown = JSON.parse(fields.get('data') ?? 'null') ?? undefined;
    if (fields.get('event') === 'failed') throw fromJSON(data as Schemas['Error']);
    const part = data as Schemas['Changes'] | undefined;
    if (part?.more) parts.push(part);
    else if (part && parts[0]) yield { id, data: { ...parts[0], events: [...parts.splice(0), part].flatMap(({ events }) => events) } };
    else if (data ?? id) yield { id, data };
  }
  throw unavailable('the member has ended the stream');
}

async function* readFields(response: Response): AsyncGenerator<Map<string, string>> {
  let fields = new Map<string, string>();
  let rest = '';
  try {
    for (let text; (text = await response.read()) !== undefined; ) {
      const lines = text.split('\n');
      lines[0] = rest + lines[0];
      rest = lines.pop() ?? '';
      for (const line of lines) {
        const [, name, value] = /^(\w+): ?(.*)/s.exec(line) ?? [];
        if (name) fields.set(name, (fields.get(name) ?? '') + value);
        if (line !== '') continue;
        yield fields;
        fields = new Map();
      }
    }
  } finally {
    response.close();
  }
}
