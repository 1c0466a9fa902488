// Finds out why a registered instance has disappeared, by the rules of the Go package service.

import { ConcordError, unavailable, UnavailableError } from './errors.js';
import type { Keeper } from './keeper.js';
import { sleep } from './signals.js';
import { Stream } from './stream.js';
import type { Request, Schemas } from './wire.js';

/** The key of an instance that was registered with one lease. */
export class Presence {
  readonly id: string;
  readonly ttlMs: number;
  readonly #key: string;
  readonly #removable: boolean;
  /** The last revision at which the key had the lease, or 0. */
  #seen = 0;

  constructor(readonly keeper: Keeper, { service = '', id = '', ttl_ms: ttlMs = 10_000, check }: Schemas['Registered']) {
    this.id = id;
    this.ttlMs = ttlMs;
    this.#key = `_concord/services/${service}/${id.replaceAll('/', '%2F')}`;
    this.#removable = check?.remove_after !== undefined;
  }

  async start(signal?: AbortSignal): Promise<this> {
    await this.check(signal).catch(() => signal?.throwIfAborted()); // the instance is registered nevertheless
    return this;
  }

  /** Returns the state of the instance, or rejects with `UnavailableError`. */
  async check(signal?: AbortSignal): Promise<'present' | 'missing' | 'deregistered'> {
    const found = await this.#read(this.#key, signal).catch(ignoreRefusal); // a caller may have only the permission to write
    if (!found) return 'missing';
    if (found.entry?.lease === this.keeper.id) this.#seen = found.revision;
    if (found.entry) return 'present';
    if (this.#seen === 0 || this.#seen >= found.revision) return 'missing';
    const deregistered = await this.#wasDeregistered(signal).catch(ignoreRefusal); // the lease has ended, or the changes are compacted
    return deregistered ? 'deregistered' : 'missing';
  }

  async #wasDeregistered(signal?: AbortSignal): Promise<boolean> {
    const { transport, id } = this.keeper;
    await transport.send({ method: 'GET', path: `/v1/leases/${id}` }, { signal }); // its end would also delete the key
    const { type, revision } = await this.#firstForeignChange(signal);
    if (type !== 'delete') return false; // another process has used the same ID
    if (!this.#removable) return true;
    // A client also deletes the health state. The removal after failed checks leaves it.
    const health = await this.#read(`${this.#key}/health`, signal, revision);
    return !health.entry;
  }

  async #firstForeignChange(signal?: AbortSignal): Promise<{ type: string; revision: number }> {
    const { transport, id } = this.keeper;
    const request: Request = { method: 'GET', path: '/v1/watch', query: { key: this.#key } };
    const stream = new Stream<Schemas['Changes']>(transport, request, signal, String(this.#seen));
    const giveUp = () => stream.scope.abort(unavailable('no member has sent the changes of the instance in time'));
    void sleep(transport.timeoutMs, stream.scope.signal).then(giveUp);
    try {
      for (;;) {
        const data = await stream.read();
        const event = data?.events.find(({ lease }) => lease !== id);
        if (data && event) return { type: event.type, revision: data.revision };
      }
    } finally {
      stream.scope.abort();
    }
  }

  /** Reads a list, because only a list has a revision if the key is missing. */
  async #read(key: string, signal?: AbortSignal, revision?: number): Promise<{ entry: Schemas['Key'] | undefined; revision: number }> {
    const request: Request = { method: 'GET', path: '/v1/keys', query: { prefix: key, limit: 1, rev: revision } };
    const { body } = await this.keeper.transport.send<Schemas['KeyList']>(request, { signal });
    return { entry: (body.keys as Schemas['Key'][]).find((entry) => entry.key === key), revision: body.revision };
  }
}

function ignoreRefusal(error: unknown): undefined {
  if (!(error instanceof ConcordError) || error instanceof UnavailableError) throw error;
}
