// Decides when a configuration starts from its cache, and when the cache is saved or erased. A
// failure of the file is only logged.

import { pbkdf2 } from 'node:crypto';
import { resolve } from 'node:path';
import { isDeepStrictEqual, promisify } from 'node:util';
import type { CacheFile, Saved } from './cachefile.js';
import type { ConfigKeys } from './config.js';
import { AccessError, toError, UnavailableError } from './errors.js';
import { Failures } from './failures.js';
import type { Decoder, Fallback, Start } from './live.js';
import { expectedCluster, members, type Settings } from './settings.js';
import { unlessAborted } from './signals.js';
import type { Stream } from './stream.js';
import type { Transport } from './transport.js';
import type { Schemas } from './wire.js';

/**
 * How long a start with a usable cache waits for the cluster. It is longer than an election takes.
 */
const startMs = 5000;
/** The pause before a failed save is repeated, and between the checks for a file that is gone. */
const checkMs = 2000;
/** How long a start or an update waits for the file. */
const diskMs = 5000;
const passwordRounds = 100_000;

type Changes = Schemas['Changes'];
type Accepted = Pick<Saved, 'prefix' | 'cluster' | 'revision' | 'time_ms' | 'settings'>;

export class Cache<T> implements Fallback<T> {
  inUse = false;

  readonly #file: CacheFile;
  readonly #keys: ConfigKeys;
  readonly #stream: Stream<Changes>;
  readonly #transport: Transport;
  readonly #decode: Decoder<Changes | Saved, T>;
  readonly #failures: Failures;
  /** The hashes of all credentials that this configuration has used, by their secrets. */
  readonly #credentials = new Map<string, string>();
  #accepted: Accepted | undefined;
  #written: Saved | undefined;
  #checkedAt = -Infinity;
  #isDiskBusy = false;

  constructor(file: CacheFile, keys: ConfigKeys, stream: Stream<Changes>, decode: Decoder<Changes | Saved, T>) {
    this.#file = file;
    this.#keys = keys;
    this.#stream = stream;
    this.#transport = stream.transport;
    this.#decode = decode;
    this.#failures = new Failures(this.#transport, `cannot update the cache ${file.path}`, `the cache ${file.path} is up to date again`);
  }

  async start(): Promise<Start<T>> {
    await this.#credential(); // before a rejection replaces the token
    const saved = await this.#read();
    const canFallBack = saved && !this.#mismatch(saved);
    const fullMs = this.#transport.timeoutMs;
    let timeoutMs = canFallBack ? Math.min(startMs, fullMs) : fullMs;
    let data: Changes | undefined;
    while (!data) {
      try {
        data = await this.#stream.read(timeoutMs);
      } catch (error) {
        const isOutage = error instanceof UnavailableError || (await this.review(error));
        const cached = isOutage && (await this.#fallBack());
        if (cached) {
          this.#transport.hasWorked = true; // a worker must wait for its jobs, instead of failing at once
          return { first: cached.first, disconnected: this.#announce(cached.revision, error) };
        }
        if (!isOutage || timeoutMs === fullMs) throw error;
        timeoutMs = fullMs; // the program has rejected the saved values, so it waits as without them
      }
    }
    return this.#startWith(data);
  }

  async #startWith(data: Changes): Promise<Start<T>> {
    // Empty keys are judged after the saved ones, as in a program that was running. Otherwise a
    // deleted prefix would replace the good values in the file by defaults.
    const isEmpty = Object.keys(this.#keys.update(data, this.#stream.position)).length === 0;
    let cached;
    if (isEmpty) {
      cached = await this.#fallBack(this.#keys.cluster);
    } else {
      try {
        return { first: await this.#decode(data) };
      } catch (error) {
        cached = await this.#fallBack(this.#keys.cluster);
        if (!cached) throw error;
      }
    }
    try {
      return { first: (await this.#decode(data)) ?? cached?.first };
    } catch (error) {
      if (!cached) throw error;
      return { first: cached.first, invalid: this.#announce(cached.revision, error) };
    }
  }

  /**
   * Returns the value of the saved settings, if they are usable. `responding` is the ID of a
   * cluster that has responded.
   */
  async #fallBack(responding = '') {
    try {
      const saved = await this.#onDisk(() => this.#file.read());
      if (!saved) return undefined;
      const problem = this.#mismatch(saved, responding);
      if (problem) throw new Error(problem);
      return { first: await this.#decode(saved), revision: saved.revision };
    } catch (error) {
      this.#transport.warn(`the cache ${this.#file.path} is not used`, error);
      return undefined;
    }
  }

  #announce(revision: number, cause: unknown): Error {
    this.inUse = true;
    this.#transport.warn(`using the cache ${this.#file.path} (revision ${revision})`, cause);
    return toError(cause);
  }

  /** Returns why the saved settings are for other keys or another cluster. */
  #mismatch(saved: Saved, responding = ''): string | undefined {
    if (saved.prefix !== this.#keys.prefix) return `it was saved for the prefix ${JSON.stringify(saved.prefix)}`;
    if (saved.cluster === responding) return undefined;
    const { settings } = this.#transport;
    const expected = expectedCluster(settings);
    if (expected) {
      const matches = [saved.cluster, saved.profile_cluster].includes(expected);
      return matches ? undefined : `it belongs to the cluster ${saved.cluster}, not ${expected}`;
    }
    const sharesEndpoint = endpointsOf(settings).some((endpoint) => saved.endpoints.includes(endpoint));
    return sharesEndpoint ? undefined : `it belongs to the cluster ${saved.cluster} with other endpoints (${saved.endpoints.join()})`;
  }

  accept(): void {
    const { prefix, cluster, revision, texts: settings } = this.#keys;
    if (this.inUse) {
      this.inUse = false;
      this.#transport.recovered(`switched from the cache ${this.#file.path} to the values of the cluster at revision ${revision}`);
    }
    const last = this.#accepted;
    if (last?.cluster === cluster && last.revision === revision && isDeepStrictEqual(last.settings, settings)) return;
    this.#accepted = { prefix, cluster, revision, time_ms: Date.now(), settings };
    this.#checkedAt = -Infinity;
  }

  async save(): Promise<void> {
    const { closing, resources } = this.#transport;
    if (!this.#accepted || closing.signal.aborted || performance.now() - this.#checkedAt < checkMs) return;
    // The client's `close` waits for the write, so that an exit leaves no temporary file.
    const saving = this.#save(this.#accepted);
    const resource = { close: () => saving };
    resources.add(resource);
    await saving;
    resources.delete(resource);
  }

  async #save(accepted: Accepted): Promise<void> {
    try {
      const { settings } = this.#transport;
      const source = { profile_cluster: expectedCluster(settings), endpoints: endpointsOf(settings), credential: await this.#credential() };
      const saved = { ...accepted, ...source };
      await this.#onDisk(() => this.#write(saved));
      this.#failures.end();
    } catch (error) {
      this.#failures.record(error);
    }
    this.#checkedAt = performance.now();
  }

  async #write(saved: Saved): Promise<void> {
    if (isDeepStrictEqual(saved, this.#written) && !(await this.#file.isEmpty())) return;
    const old = await this.#file.read().catch(() => undefined);
    try {
      if (!old || !isNewer(old, saved)) await this.#file.write(saved);
    } catch (error) {
      const isOutdated = old?.prefix === saved.prefix && !isDeepStrictEqual(old.settings, saved.settings);
      if (isOutdated) await this.#file.erase(); // the next start must not return to these values
      throw error;
    }
    this.#written = saved;
  }

  /**
   * Erases the file if its own cluster has rejected its credentials. Reports whether the error is
   * a denial from another cluster.
   */
  async review(error: unknown): Promise<boolean> {
    if (!(error instanceof AccessError)) return false;
    const saved = await this.#read();
    if (saved?.prefix !== this.#keys.prefix) return false;
    const isOwnCluster = await this.#transport.wasDeniedBy(saved.cluster);
    await this.#credential();
    if (isOwnCluster && [...this.#credentials.values()].includes(saved.credential)) {
      try {
        await this.#onDisk(() => this.#file.erase());
        this.#transport.warn(`the cache ${this.#file.path} was erased`, new AccessError('the cluster has denied access', error));
      } catch (cause) {
        this.#failures.record(cause);
      }
    }
    return isOwnCluster === false;
  }

  #read(): Promise<Saved | undefined> {
    return this.#onDisk(() => this.#file.read()).catch(() => undefined); // a fallback logs the cause
  }

  /**
   * Waits a limited time for an operation. One that takes longer continues, and all others fail
   * until its end.
   */
  async #onDisk<Result>(operation: () => Promise<Result>): Promise<Result> {
    const hung = new Error('the disk does not respond');
    if (this.#isDiskBusy) throw hung;
    this.#isDiskBusy = true;
    const limit = new AbortController();
    const timer = setTimeout(() => limit.abort(hung), diskMs);
    const running = operation().finally(() => {
      this.#isDiskBusy = false;
      clearTimeout(timer);
    });
    return unlessAborted(running, limit.signal);
  }

  /** Returns a hash that identifies the current credentials, and remembers it. */
  async #credential(): Promise<string> {
    const { user = '', password = '', jwtSource, tlsCert } = this.#transport.settings;
    const certificate = tlsCert ? resolve(tlsCert) : '';
    const secret = user ? password : jwtSource || this.#transport.token || certificate;
    let hash = this.#credentials.get(secret);
    if (!hash) {
      hash = (await promisify(pbkdf2)(secret, `concord ${user}`, user ? passwordRounds : 1, 16, 'sha256')).toString('hex');
      this.#credentials.set(secret, hash);
    }
    return hash;
  }
}

/**
 * Reports whether another process has saved later settings. The revisions alone are not enough,
 * because a restore lowers them.
 */
function isNewer(old: Saved, own: Saved): boolean {
  const hasSameSource = old.prefix === own.prefix && old.cluster === own.cluster;
  const isLater = own.time_ms <= old.time_ms && old.time_ms <= Date.now(); // a time in the future is from a wrong clock
  return hasSameSource && isLater && old.revision > own.revision;
}

function endpointsOf(settings: Settings): string[] {
  return members(settings).map(({ protocol, hostname, port }) => `${hostname}:${port || (protocol === 'https:' ? 443 : 80)}`);
}
