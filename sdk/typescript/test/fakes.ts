// Members without a store, whose responses a test controls.

import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';

export const refusal = JSON.stringify({ code: 'resource_exhausted', reason: 'RATE_LIMITED', message: 'too many', outcome: 'none' });

/** A request that can still wait for its response. */
export class Received {
  readonly at = performance.now();
  isOpen = true;

  constructor(readonly target: string, readonly response: ServerResponse) {
    response.once('close', () => (this.isOpen = false));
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
  /** The requests of these connections are lost. */
  dead: Socket[] = [];
  readonly #server = createServer({ keepAliveTimeout: 0 }, (incoming, response) => {
    if (this.dead.includes(incoming.socket)) return;
    const request = new Received(incoming.url ?? '', response);
    this.requests.push(request);
    if (this.hangs(request)) return;
    if (request.isStream) request.sendEvent(1);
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

  received(path: string): Received[] {
    return this.requests.filter(({ target }) => target.startsWith(path));
  }
}
