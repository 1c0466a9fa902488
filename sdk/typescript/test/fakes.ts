// Members without a store, whose responses a test controls.

import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';

export const refusal = JSON.stringify({ code: 'resource_exhausted', reason: 'RATE_LIMITED', message: 'too many', outcome: 'none' });
export const noLeader = JSON.stringify({ code: 'unavailable', reason: 'NO_LEADER', message: 'no leader', outcome: 'none' });
export const timeout = JSON.stringify({ code: 'unavailable', reason: 'TIMEOUT', message: 'too slow', outcome: 'unknown' });
export const denial = JSON.stringify({ code: 'permission_denied', reason: 'PERMISSION_DENIED', message: 'denied', outcome: 'none' });

type Fault = 'hangs' | 'no leader';

/** A request that can still wait for its response. */
export class Received {
  readonly at = performance.now();
  isOpen = true;

  constructor(readonly target: string, readonly connection: number, readonly response: ServerResponse) {
    response.once('close', () => (this.isOpen = false));
  }

  get authorization(): string | undefined {
    return this.response.req.headers.authorization;
  }

  get isStream(): boolean {
    return this.target.includes('heartbeat');
  }

  respond(status = 200, body = '{}', headers = {}): void {
    this.response.writeHead(status, headers).end(body);
  }

  sendEvent(revision: number): void {
    this.response.write(`id: ${revision}\ndata: {"revision": ${revision}, "events": []}\n\n`);
  }
}

export class FakeMember {
  /** Selects the requests to which the test responds itself, or never. */
  hangs: (request: Received) => boolean = () => false;
  requests: Received[] = [];
  readonly sockets: Socket[] = [];
  /** The faults of single connections by their index, as behind a proxy. */
  #faults: Fault[] = [];
  readonly #server = createServer({ keepAliveTimeout: 0 }, (incoming, response) => {
    const request = new Received(incoming.url ?? '', this.sockets.indexOf(incoming.socket), response);
    const fault = this.#faults[request.connection];
    this.requests.push(request);
    if (this.hangs(request) || fault === 'hangs') return;
    if (fault === 'no leader') request.respond(503, noLeader);
    else if (request.isStream) request.sendEvent(1);
    else request.respond();
  });

  static async start(): Promise<FakeMember> {
    const member = new FakeMember();
    member.#server.on('connection', (socket) => member.sockets.push(socket));
    await once(member.#server.listen(0, '127.0.0.1'), 'listening');
    return member;
  }

  get address(): string {
    return `127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  kill(): void {
    this.#server.close();
    this.#server.closeAllConnections();
  }

  /** Refuses connections until `pause` ends. */
  async restart(pause: () => Promise<void>): Promise<void> {
    const { port } = this.#server.address() as AddressInfo;
    this.kill();
    await pause();
    await once(this.#server.listen(port, '127.0.0.1'), 'listening');
  }

  /** Gives a fault to the existing connections, and to a number of future ones. */
  failConnections(fault: Fault, future = 0): void {
    this.#faults = Array.from({ length: this.sockets.length + future }, () => fault);
  }

  received(path: string): Received[] {
    return this.requests.filter(({ target }) => target.startsWith(path));
  }
}
