// Single HTTP requests. Unlike node:http, fetch has no TLS options, and removes dot segments from
// the names of locks.

import http, { type IncomingMessage } from 'node:http';
import https from 'node:https';
import { isIP } from 'node:net';
import { checkServerIdentity, type ConnectionOptions } from 'node:tls';
import { ConcordError, fromJSON, toError, unavailable } from './errors.js';
import { hostOf, type Endpoint, type Members } from './members.js';
import { readTLS, type Settings, type TLS } from './settings.js';
import { contentOf, delayMs, target, type Request, type Schemas } from './wire.js';

const tlsReloadMs = 5000;

export interface Attempt {
  endpoint: Endpoint;
  token: string;
  /** The time without data after which the attempt fails. */
  patienceMs: number;
  signal: AbortSignal;
}

/** The options of a request without a body, as data that can be passed to another thread. */
export interface PlainRequest extends https.RequestOptions {
  /** The expected name in the certificate of the member. Only a request with TLS has one. */
  serverName?: string;
}

/** The connections of a client. They use no proxy, and idle ones do not keep the process alive. */
export class Connections {
  readonly #members: Members;
  #tls: TLS & { settings: Settings; readAt: number };

  constructor(members: Members) {
    this.#members = members;
    this.#tls = this.#readTLS();
  }

  /** Sends a request, and returns a successful response whose body is unread. */
  async open(request: Request, { endpoint, token, patienceMs, signal }: Attempt): Promise<Response> {
    signal.throwIfAborted();
    const content = contentOf(request);
    const { url } = endpoint;
    const secure = url.protocol === 'https:';
    endpoint.agent ??= secure ? new https.Agent({ keepAlive: true, maxCachedSessions: 0 }) : new http.Agent({ keepAlive: true });
    const options = { ...httpOptions(request, content, endpoint, token), agent: endpoint.agent };
    const outgoing = secure ? https.request({ ...options, ...this.#tlsOptions(url) }) : http.request(options);
    const abort = () => outgoing.destroy();
    signal.addEventListener('abort', abort);
    outgoing.once('close', () => signal.removeEventListener('abort', abort));

    let sent = false;
    outgoing.once('socket', (socket) => {
      if (outgoing.reusedSocket) sent = true;
      else socket.once(secure ? 'secureConnect' : 'connect', () => (sent = true));
    });
    const head = new Promise<IncomingMessage>((resolve, reject) => outgoing.on('response', resolve).on('error', reject).end(content));
    const response = new Response(await within(patienceMs + delayMs(request), head, outgoing, () => sent));
    if (response.status >= 300) throw fromJSON(await response.json<Schemas['Error']>(patienceMs));
    endpoint.failures = 0;
    return response;
  }

  describe(request: Request, endpoint: Endpoint, token: string): PlainRequest {
    const options = httpOptions(request, contentOf(request), endpoint, token);
    if (endpoint.url.protocol !== 'https:') return options;
    const serverName = this.#serverName(endpoint.url);
    return { ...options, ...this.#tls.options, serverName, servername: isIP(serverName) ? '' : serverName };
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
  readonly status: number;
  readonly cookies: string[];
  readonly #message: IncomingMessage;
  readonly #parts: AsyncIterator<string, undefined>;

  constructor(message: IncomingMessage) {
    this.status = message.statusCode ?? 0;
    this.cookies = message.headers['set-cookie'] ?? [];
    this.#message = message;
    this.#parts = message.setEncoding('utf8')[Symbol.asyncIterator]() as AsyncIterator<string, undefined>;
  }

  /** Returns the next part of the body, or undefined at its end. */
  async read(patienceMs: number): Promise<string | undefined> {
    return (await within(patienceMs, this.#parts.next(), this.#message, () => true)).value;
  }

  async json<T>(patienceMs: number): Promise<T> {
    let text = '';
    for (let part; (part = await this.read(patienceMs)) !== undefined; ) text += part;
    const { status } = this;
    try {
      const body: unknown = JSON.parse(text);
      if (body && typeof body === 'object' && (status < 300 || ('code' in body && 'message' in body))) return body as T;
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

async function within<T>(ms: number, result: Promise<T>, stream: { destroy(error: Error): void }, sent: () => boolean): Promise<T> {
  const timer = setTimeout(() => stream.destroy(new Error('no response')), ms);
  try {
    return await result;
  } catch (cause) {
    const { message } = toError(cause);
    throw unavailable(message, { cause, outcomeUnknown: sent() });
  } finally {
    clearTimeout(timer);
  }
}
