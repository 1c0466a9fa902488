// The endpoints of a client, and their order. Each address of a host name is an endpoint.

import { randomInt } from 'node:crypto';
import { lookup } from 'node:dns/promises';
import { isIP } from 'node:net';
import { toError } from './errors.js';
import { Pool } from './pool.js';
import { members, reloaded, type Settings } from './settings.js';
import { Scope, sleep } from './signals.js';

const refreshPauseMs = 1000;
const maxAgeMs = 30_000;
/** The time for which a call waits for a lookup before it uses the addresses that it has. */
const lookupGraceMs = 250;

export class Endpoint {
  /** The number of failures since the last success. */
  failures = 0;
  readonly pool = new Pool();

  constructor(readonly url: URL, readonly address: string) {}

  get label(): string {
    return this.address === hostOf(this.url) ? this.url.host : `${this.url.host} (${this.address})`;
  }
}

interface Name {
  url: URL;
  endpoints: Endpoint[];
  lookup?: Promise<void> | undefined;
  error?: string;
}

export class Members {
  /**
   * The member that has responded while its predecessor was silent. It is the best one until it
   * fails.
   */
  chosen: Endpoint | undefined;
  #names: Name[] = [];
  #refreshedAt = -Infinity;
  #startedAt = -Infinity;

  constructor(public settings: Settings) {
    this.#configure();
  }

  get known(): Endpoint[] {
    return this.#names.flatMap((name) => name.endpoints);
  }

  /** The known endpoints, with the best one first. */
  get ranked(): Endpoint[] {
    const rank = (endpoint: Endpoint) => (endpoint === this.chosen ? -1 : endpoint.failures);
    return this.known.sort((a, b) => rank(a) - rank(b));
  }

  recordFailure(endpoint: Endpoint): void {
    endpoint.failures++;
    if (endpoint === this.chosen) this.chosen = undefined;
    this.refresh();
  }

  /** Describes the names without an address. */
  get problems(): string[] {
    const missing = this.#names.filter((name) => name.endpoints.length === 0);
    return missing.map(({ url, error }) => `${url.host}: the lookup of the name has ${error ? `failed: ${error}` : 'not finished'}`);
  }

  /** Returns the endpoints. If none has an address yet, it waits for a lookup. */
  async bestFirst(deadline: number, signal: AbortSignal): Promise<Endpoint[]> {
    if (performance.now() - this.#refreshedAt > maxAgeMs || this.known.length === 0) this.refresh();
    for (;;) {
      const lookups = this.#names.flatMap((name) => name.lookup ?? []);
      const leftMs = Math.min(deadline, this.known.length > 0 ? this.#startedAt + lookupGraceMs : deadline) - performance.now();
      if (lookups.length === 0 || leftMs <= 0 || signal.aborted) return this.ranked;
      const timer = new Scope(signal);
      await Promise.race([...lookups, sleep(leftMs, timer.signal)]);
      timer.abort();
    }
  }

  /**
   * Reads the profile again, and starts lookups. They outlive the call, because a dead name server
   * delays each by seconds.
   */
  refresh(): void {
    if (performance.now() - this.#refreshedAt < refreshPauseMs) return;
    this.#refreshedAt = performance.now();
    this.settings = reloaded(this.settings);
    this.#change(() => this.#configure());
    for (const name of this.#names) if (!isIP(hostOf(name.url))) name.lookup ??= this.#lookUp(name);
  }

  #configure(): void {
    const create = (url: URL) => ({ url, endpoints: isIP(hostOf(url)) ? [new Endpoint(url, hostOf(url))] : [] });
    const listed = members(this.settings).map((url) => this.#names.find((name) => name.url.href === url.href) ?? create(url));
    const { endpointOrder = 'listed' } = this.settings;
    const preferred = { listed: listed.length, fixed: listed.length, random: 0, 'prefer-first': 1 }[endpointOrder];
    this.#names = [...listed.slice(0, preferred), ...shuffled(listed.slice(preferred), this.#names)];
  }

  #change(edit: () => void): void {
    const old = this.known;
    edit();
    for (const endpoint of old) if (!this.known.includes(endpoint)) endpoint.pool.closeIdle();
  }

  async #lookUp(name: Name): Promise<void> {
    this.#startedAt = performance.now();
    try {
      const addresses = new Set((await lookup(name.url.hostname, { all: true })).map(({ address }) => address));
      const endpointOf = (address: string) => name.endpoints.find((old) => old.address === address) ?? new Endpoint(name.url, address);
      const found = [...addresses].map(endpointOf);
      const isFixed = this.settings.endpointOrder === 'fixed';
      this.#change(() => (name.endpoints = isFixed ? found : shuffledAddresses(found, name.endpoints)));
    } catch (error) {
      name.error = toError(error).message;
    }
    name.lookup = undefined;
  }
}

/**
 * Returns the items in random order. Those that are known from before stay in front, so that no
 * working connection moves.
 */
function shuffled<T>(items: T[], before: T[]): T[] {
  const kept = before.filter((item) => items.includes(item));
  const added: T[] = [];
  for (const item of items) if (!kept.includes(item)) added.splice(randomInt(added.length + 1), 0, item);
  return [...kept, ...added];
}

/** The resolver knows whether this machine has a route for IPv6, so its first family leads. */
function shuffledAddresses(found: Endpoint[], before: Endpoint[]): Endpoint[] {
  const family = isIP(found[0]?.address ?? '');
  const added = found.filter((endpoint) => !before.includes(endpoint));
  const preferred = added.filter((endpoint) => isIP(endpoint.address) === family);
  return shuffled(found, [...before, ...shuffled(preferred, [])]);
}

export function hostOf({ hostname }: URL): string {
  return hostname.replace(/^\[|\]$/g, '');
}
