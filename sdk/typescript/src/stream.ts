// Server-sent events that continue at another member.

import { AccessError, ConcordError, fromJSON, hasReason, isTemporary, toError, unavailable } from './errors.js';
import type { Attempt, Response } from './http.js';
import type { Endpoint } from './members.js';
import { Scope, sleep } from './signals.js';
import type { Transport } from './transport.js';
import { withQuery, type Request, type Schemas } from './wire.js';

const heartbeat = '1s';
const silenceMs = 3000;
/** These parameters only save data. Members of 0.6.0 and earlier reject them. */
const optional = ['differences', 'digest'];
/** Requests the whole state. A position without a digest would hide a restore. */
const download = { digest: undefined, after: undefined };

interface Event {
  id: string | undefined;
  data: unknown;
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
   * The members that have not compared the digest in time. The next attempt there downloads the
   * state.
   */
  readonly #slowDigests = new Set<Endpoint>();
  #source: { endpoint: Endpoint; events: AsyncGenerator<Event, never> } | undefined;

  constructor(readonly transport: Transport, request: Request, signal?: AbortSignal, public position?: string) {
    this.#request = request;
    this.scope = new Scope(signal, transport.closing.signal);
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
    if (this.#source) {
      const { endpoint, events } = this.#source;
      try {
        return (await events.next()).value;
      } catch (error) {
        this.#source = undefined;
        // Only the next request shows whether the access has ended, or just one login.
        const noLogin = error instanceof AccessError && unavailable('the member has ended the stream, and no new login has succeeded yet');
        this.interruption = { since: performance.now(), error: noLogin || toError(error) };
        signal.throwIfAborted();
        if (isTemporary(error)) this.transport.recordFailure(endpoint);
        else if (!(error instanceof AccessError || hasReason(error, 'COMPACTED'))) throw error; // a login or a reset can help
      }
      await sleep(50, signal);
    }
    const digest = this.interruption && this.digest?.();
    const request = withQuery(this.#request, { heartbeat, after: this.position, digest });
    return this.transport.retry({ signal, timeoutMs }, async (attempt) => {
      const events = readEvents(await this.#open(request, attempt));
      const first = await events.next();
      this.#source = { endpoint: attempt.endpoint, events };
      this.interruption = undefined;
      this.#slowDigests.clear();
      return first.value;
    });
  }

  async #open(request: Request, attempt: Attempt): Promise<Response> {
    const { connections } = this.transport;
    // If the download fails too, the digest was not the cause.
    if (this.#slowDigests.delete(attempt.endpoint)) request = withQuery(request, download);
    const started = performance.now();
    try {
      return await connections.open(request, attempt);
    } catch (error) {
      if (!(error instanceof ConcordError)) throw error;
      const hasDigest = Boolean(request.query?.digest);
      const isSlow = error.outcomeUnknown && performance.now() - started > attempt.patienceMs / 2;
      const isRefused = !isTemporary(error) && !(error instanceof AccessError);
      if (hasDigest && isSlow) this.#slowDigests.add(attempt.endpoint);
      if (error.code === 'invalid_argument' && optional.some((name) => request.query?.[name])) {
        const withoutOptional = Object.fromEntries(optional.map((name) => [name, undefined]));
        return connections.open(withQuery(request, { ...withoutOptional, ...download }), attempt);
      }
      if (hasDigest && isRefused) return connections.open(withQuery(request, download), attempt);
      throw error;
    }
  }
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
    for (let text; (text = await response.read(silenceMs)) !== undefined; ) {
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
