import { Keeper, type LeaseOptions } from './keeper.js';
import { aborted, Scope, sleep, type Abortable } from './signals.js';
import type { Transport } from './transport.js';
import { route, type Schemas } from './wire.js';

/** An instance of a service. */
export type Instance = Required<Pick<Schemas['Instance'], 'id' | 'address' | 'port' | 'tags' | 'meta' | 'weight'>>;

/** An instance to register. The default `id` is `ADDRESS:PORT`. The members run its health `check`. */
export type NewInstance = Pick<Schemas['Instance'], keyof Instance | 'check'>;

export interface LookupOptions extends Abortable {
  /** Selects the instances that have all these tags. */
  tags?: string[];
}

type Register = (signal: AbortSignal | undefined) => Promise<[id: string, keeper: Keeper]>;

/** Keeps an instance registered, and registers it again after an outage. */
export class Registration implements AsyncDisposable {
  readonly #scope: Scope;
  readonly #ended: Promise<void>;

  private constructor(readonly id: string, keeper: Keeper, register: Register) {
    this.#scope = new Scope(keeper.transport.closing.signal);
    this.#ended = this.#run(keeper, register);
  }

  /** @internal */
  static async start(transport: Transport, service: string, instance: NewInstance, options: LeaseOptions): Promise<Registration> {
    const [path, body] = [route('services', service), structuredClone(instance)];
    const register: Register = async (signal) => {
      const keeper = await Keeper.start(transport, `the registration in ${JSON.stringify(service)}`, { ...options, signal });
      const request = keeper.withLease({ method: 'PUT', path, body });
      try {
        const { id = '' } = (await transport.send<Schemas['Registered']>(request, { signal })).body;
        keeper.renewal = request;
        keeper.cleanup.push(keeper.withLease({ method: 'DELETE', path: route('services', `${service}/${id}`) }));
        return [id, keeper];
      } catch (error) {
        await keeper.close();
        throw error;
      }
    };
    return new Registration(...(await register(options.signal)), register);
  }

  /** Deregisters the instance. If no member is available, it disappears after the TTL. */
  close(): Promise<void> {
    this.#scope.abort();
    return this.#ended;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #run(keeper: Keeper, register: Register): Promise<void> {
    const { signal } = this.#scope;
    for (;;) {
      await aborted(new Scope(signal, keeper.signal).signal);
      if (signal.aborted) return keeper.close();
      const old = keeper;
      try {
        [, keeper] = await register(signal);
        old.transport.resources.delete(old);
      } catch (error) {
        if (!signal.aborted) old.transport.warn(`cannot repeat ${old.what}`, error);
        await sleep(1000, signal);
      }
    }
  }
}

export function decodeInstances({ instances }: Schemas['Service']): Instance[] {
  return instances.map(({ id = '', address, port, tags = [], meta = {}, weight = 1 }) => ({ id, address, port, tags, meta, weight }));
}
