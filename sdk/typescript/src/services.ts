import { isTimeout, LostError } from './errors.js';
import { Failures } from './failures.js';
import { Keeper, type LeaseOptions } from './keeper.js';
import { Presence } from './presence.js';
import { Scope, sleep, unlessAborted, type Abortable } from './signals.js';
import type { Transport } from './transport.js';
import { route, type Request, type Schemas } from './wire.js';

/** An instance of a service. */
export type Instance = Required<Pick<Schemas['Instance'], 'id' | 'address' | 'port' | 'tags' | 'meta' | 'weight'>>;

/**
 * An instance to register. The default `id` is `ADDRESS:PORT`. The members run its health `check`.
 */
export type NewInstance = Pick<Schemas['Instance'], keyof Instance | 'check'>;

export interface LookupOptions extends Abortable {
  /** Selects the instances that have all these tags. */
  tags?: string[];
}

type Register = (signal: AbortSignal | undefined) => Promise<Presence>;

/**
 * Keeps an instance registered, and registers it again after any failure, unless another client has
 * deregistered it.
 */
export class Registration implements AsyncDisposable {
  readonly id: string;
  readonly #scope: Scope;
  readonly #ended: Promise<void>;

  private constructor(presence: Presence, request: Request, register: Register) {
    this.id = presence.id;
    this.#scope = new Scope(presence.keeper.transport.closing.signal);
    this.#ended = this.#run(presence, request, register);
  }

  /** @internal */
  static async start(transport: Transport, service: string, instance: NewInstance, options: LeaseOptions): Promise<Registration> {
    const request: Request = { method: 'PUT', path: route('services', service), body: structuredClone(instance) };
    const register: Register = async (signal) => {
      const keeper = await Keeper.start(transport, `the registration in ${JSON.stringify(service)}`, { ...options, signal });
      try {
        const presence = await write(keeper, request, signal);
        keeper.cleanup.push(keeper.withLease({ method: 'DELETE', path: route('services', `${service}/${presence.id}`) }));
        return presence;
      } catch (error) {
        // The first call ends with its signal. Later, `close` waits until the instance is removed.
        await unlessAborted(keeper.close(), signal === options.signal ? signal : undefined);
        throw error;
      }
    };
    return new Registration(await register(options.signal), request, register);
  }

  /** Deregisters the instance. If no member is available, it disappears after the TTL. */
  close(): Promise<void> {
    this.#scope.abort();
    return this.#ended;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #run(presence: Presence, request: Request, register: Register): Promise<void> {
    const { signal } = this.#scope;
    const { transport, what } = presence.keeper;
    const failures = new Failures(transport, `cannot repeat ${what}`, `${what} works again`);
    await untilNextCheck(presence, signal);
    while (!signal.aborted) {
      const { keeper } = presence;
      try {
        const state = await presence.check(signal);
        if (state === 'deregistered') {
          transport.warn(`${what} has ended`, new LostError('another client has deregistered the instance'));
          return await keeper.close();
        }
        let hasLease = !keeper.signal.aborted;
        if (hasLease && state === 'missing') {
          try {
            presence = await write(keeper, request, signal);
          } catch (error) {
            if (!(error instanceof LostError)) throw error;
            hasLease = false; // it has expired since its last renewal
          }
        }
        if (!hasLease) {
          presence = await register(signal);
          transport.resources.delete(keeper);
        }
        failures.end();
        await untilNextCheck(presence, signal);
      } catch (error) {
        if (!signal.aborted) failures.record(error);
        await sleep(failures.pauseMs(), signal);
        if (isTimeout(error)) await untilNextCheck(presence, signal); // a slow cluster must not receive more checks
      }
    }
    await presence.keeper.close();
  }
}

async function untilNextCheck({ keeper, ttlMs }: Presence, signal: AbortSignal): Promise<void> {
  const pause = new Scope(signal, keeper.signal);
  await sleep(ttlMs / 4, pause.signal);
  pause.detach();
}

async function write(keeper: Keeper, request: Request, signal: AbortSignal | undefined): Promise<Presence> {
  const { body } = await keeper.transport.send<Schemas['Registered']>(keeper.withLease(request), { signal });
  return new Presence(keeper, body).start(signal);
}

export type InstanceEvent = Schemas['ServiceDifferences'];

/** The instances that a stream of differences has delivered. */
export class InstanceCopy {
  readonly #byID = new Map<string, Instance>();
  digest: string | undefined;

  update(event: InstanceEvent): Instance[] {
    const { reset, removed = [], digest } = event;
    this.digest = digest;
    if (reset) this.#byID.clear();
    for (const id of removed) this.#byID.delete(id);
    for (const instance of decodeInstances(event)) this.#byID.set(instance.id, instance);
    const sorted = [...this.#byID.values()].sort((a, b) => (a.id < b.id ? -1 : 1));
    return structuredClone(sorted); // a program that modifies the result must not change this copy
  }
}

export function decodeInstances({ instances }: Schemas['Service' | 'ServiceDifferences']): Instance[] {
  return instances.map(({ id = '', address, port, tags = [], meta = {}, weight = 1 }) => ({ id, address, port, tags, meta, weight }));
}
