// Single HTTP requests. Unlike node:http, fetch has no TLS options, and removes dot segments from
// the names of locks.

import http, { type IncomingMessage } from 'node:http';
import type https from 'node:https';
import net, { isIP, type Socket } from 'node:net';
import tls, { checkServerIdentity, type ConnectionOptions } from 'node:tls';
import type { Attempt } from './attempt.js';
import { promptMs, type Budget } from './budget.js';
import { ConcordError, fromJSON, isError, isOutOfService, toError, unavailable } from './errors.js';
import { hostOf, type Endpoint, type Members } from './members.js';
import { readTLS, type Settings, type TLS } from './settings.js';
import { contentOf, delayMs, target, type Request, type Schemas } from './wire.js';

const tlsReloadMs = 5000;

/** The options of a request without a body, as data that can be passed to another thread. */
export interface PlainRequest extends https.RequestOptions {
  /** The expected name in the certificate of the member. Only a request with TLS has one. */
  serverName?: string;
}

/** The connections of a client. They use no proxy, and idle ones do not keep the process alive. */
export class Connections {
  readonly #members: Members;
  readonly #budget: Budget;
  readonly #sockets = new Set<Socket>();
  #tls: TLS & { settings: Settings; readAt: number };

  constructor(members: Members, budget: Budget) {
    this.#members = members;
    this.#budget = budget;
    this.#tls = this.#readTLS();
  }

  /** Sends a request, and returns a successful response whose body is unread. */
  async open(request: Request, attempt: Attempt): Promise<Response> {
    const { endpoint, signal } = attempt;
    const content = contentOf(request);
    const connection = await endpoint.pool.take(attempt, this.#budget, () => this.#connect(endpoint));
    let outgoing: http.ClientRequest;
    try {
      signal.throwIfAborted();
      outgoing = http.request({ ...httpOptions(request, content, endpoint, attempt.token), agent: connection.agent });
    } catch (error) {
      endpoint.pool.release(connection);
      throw error;
    }
    attempt.connection = connection;
    attempt.delayMs = delayMs(request);
    attempt.isSent = true;
    attempt.recordProgress();
    outgoing.once('close', () => {
      if (attempt.connection === connection) attempt.connection = undefined;
      endpoint.pool.release(connection);
    });
    const head = new Promise<IncomingMessage>((resolve, reject) => outgoing.on('response', resolve).on('error', reject).end(content));
    const sentAt = performance.now();
    const response = new Response(await receive(head, attempt), attempt);
    this.#budget.recordProgress();
    if (performance.now() - sentAt < promptMs) {
      this.#budget.recordPromptResponse();
      endpoint.pool.forgive();
    }
    if (attempt.status < 500) endpoint.pool.recordSuccess(connection);
    if (attempt.status < 300) return response;
    const error = fromJSON(await response.json<Schemas['Error']>());
    if (isOutOfService(attempt.status, error)) endpoint.pool.recordRefusal(connection);
    throw error;
  }

  close(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  describe(request: Request, endpoint: Endpoint, token: string): PlainRequest {
    const options = httpOptions(request, contentOf(request), endpoint, token);
    if (endpoint.url.protocol !== 'https:') return options;
    const serverName = this.#serverName(endpoint.url);
    return { ...options, ...this.#tls.options, serverName, servername: isIP(serverName) ? '' : serverName };
  }

  #connect({ url, address }: Endpoint): Socket {
    const secure = url.protocol === 'https:';
    const place = { host: address, port: Number(url.port || (secure ? 443 : 80)) };
    const socket = secure ? tls.connect({ ...place, ...this.#tlsOptions(url) }) : net.connect(place);
    this.#sockets.add(socket);
    return socket.once('close', () => this.#sockets.delete(socket));
  }

  #serverName(url: URL): string {
    return this.#members.settings.tlsServerName || hostOf(url);
  }

  #readTLS() {
    const { settings } = this.#members;
    return { ...readTLS(settings), settings, readAt: performance.now() };
  }

  #tlsOptions(url: URL): ConnectionOptions {
    const { authorities, tlsCa, tlsCert } = this.#members.settings;
    if (authorities !== this.#tls.settings.authorities || ((tlsCa || tlsCert) && performance.now() - this.#tls.readAt > tlsReloadMs)) {
      try {
        this.#tls = this.#readTLS();
      } catch {
        this.#tls.readAt = performance.now(); // another program is replacing the files
      }
    }
    const name = this.#serverName(url);
    const options: ConnectionOptions = { secureContext: this.#tls.context };
    if (isIP(name)) options.checkServerIdentity = (_, certificate) => checkServerIdentity(name, certificate);
    else options.servername = name;
    return options;
  }
}

function httpOptions(request: Request, content: Uint8Array, { url, address }: Endpoint, token: string): http.RequestOptions {
  const { method, body } = request;
  const headers = {
    'Host': url.host,
    'Accept': 'application/json',
    'User-Agent': 'concord-node',
    'Content-Length': content.length,
    ...(body && { 'Content-Type': body === content ? 'application/octet-stream' : 'application/json' }),
    ...(token && { Authorization: `Bearer ${token}` }),
    ...request.headers,
  };
  return { method, host: address, port: url.port, path: target(request), headers };
}

export class Response {
  readonly cookies: string[];
  readonly #message: IncomingMessage;
  readonly #attempt: Attempt;
  readonly #parts: AsyncIterator<string, undefined>;

  constructor(message: IncomingMessage, attempt: Attempt) {
    const retryAfter = message.headers['retry-after'] ?? '';
    if (/^\d+$/.test(retryAfter)) attempt.retryAt = performance.now() + 1000 * Number(retryAfter);
    attempt.status = message.statusCode ?? 0;
    attempt.delayMs = 0;
    this.#attempt = attempt;
    this.cookies = message.headers['set-cookie'] ?? [];
    this.#message = message;
    this.#parts = message.setEncoding('utf8')[Symbol.asyncIterator]() as AsyncIterator<string, undefined>;
  }

  /** Returns the next part of the body, or undefined at its end. */
  async read(): Promise<string | undefined> {
    return (await receive(this.#parts.next(), this.#attempt)).value;
  }

  async json<T>(): Promise<T> {
    let text = '';
    for (let part; (part = await this.read()) !== undefined; ) text += part;
    const { status } = this.#attempt;
    try {
      const body: unknown = JSON.parse(text);
      if (body && typeof body === 'object' && (status < 300 || isError(body))) return body as T;
    } catch {
      // The response is incomplete, or is that of a proxy.
    }
    const message = `unexpected response with the status ${status}: ${JSON.stringify(text.slice(0, 200).trim())}`;
    throw status >= 300 && status < 500 && status !== 429 ? new ConcordError(message) : unavailable(message, { outcomeUnknown: true });
  }

  close(): void {
    this.#message.destroy();
  }
}

async function receive<T>(data: Promise<T>, attempt: Attempt): Promise<T> {
  try {
    const result = await data;
    attempt.recordProgress();
    return result;
  } catch (cause) {
    attempt.signal.throwIfAborted();
    throw unavailable(toError(cause).message, { cause, outcomeUnknown: true });
  }
}
