// Single HTTP requests. Unlike node:http, fetch has no TLS options, and removes dot segments from the names of locks.

import http, { type IncomingMessage } from 'node:http';
import https from 'node:https';
import { isIP } from 'node:net';
import { checkServerIdentity, type ConnectionOptions, type SecureContext } from 'node:tls';
import { ConcordError, fromJSON, toError, unavailable } from './errors.js';
import { readTLS, type Settings } from './settings.js';
import { contentOf, delayMs, target, type Request, type Schemas } from './wire.js';

const tlsReloadMs = 5000;

export interface Attempt {
  endpoint: URL;
  token: string;
  /** The time without data after which the attempt fails. */
  patienceMs: number;
  signal: AbortSignal;
}

/** The connections of a client. They use no proxy, and idle ones do not keep the process alive. */
export class Connections {
  readonly #agents = new Map<URL, http.Agent>();
  readonly #settings: Settings;
  #context: SecureContext;
  #contextReadAt = performance.now();

  constructor(settings: Settings) {
    this.#settings = settings;
    this.#context = readTLS(settings);
  }

  /** Sends a request, and returns a successful response whose body is unread. */
  async open(request: Request, { endpoint, token, patienceMs, signal }: Attempt): Promise<Response> {
    signal.throwIfAborted();
    const { method, body } = request;
    const content = contentOf(request);
    const headers = {
      'Accept': 'application/json',
      'User-Agent': 'concord-node',
      'Content-Length': content.length,
      ...(body && { 'Content-Type': body === content ? 'application/octet-stream' : 'application/json' }),
      ...(token && { Authorization: `Bearer ${token}` }),
      ...request.headers,
    };
    const secure = endpoint.protocol === 'https:';
    if (!this.#agents.has(endpoint)) {
      this.#agents.set(endpoint, secure ? new https.Agent({ keepAlive: true, maxCachedSessions: 0 }) : new http.Agent({ keepAlive: true }));
    }
    const options = { method, path: target(request), headers, agent: this.#agents.get(endpoint) };
    const outgoing = secure ? https.request(endpoint, { ...options, ...this.#tlsOptions() }) : http.request(endpoint, options);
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
    return response;
  }

  closeIdle(endpoint: URL): void {
    for (const socket of Object.values(this.#agents.get(endpoint)?.freeSockets ?? {}).flat()) socket?.destroy();
  }

  #tlsOptions(): ConnectionOptions {
    const { tlsCa, tlsCert, tlsServerName: name } = this.#settings;
    if ((tlsCa || tlsCert) && performance.now() - this.#contextReadAt > tlsReloadMs) {
      this.#contextReadAt = performance.now();
      try {
        this.#context = readTLS(this.#settings);
      } catch {
        // Another program is replacing the files.
      }
    }
    const options: ConnectionOptions = { secureContext: this.#context };
    if (name && isIP(name)) options.checkServerIdentity = (_, certificate) => checkServerIdentity(name, certificate);
    else if (name) options.servername = name;
    return options;
  }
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
    const { message } = toError(cause instanceof AggregateError ? cause.errors[0] : cause);
    throw unavailable(message, { cause, outcomeUnknown: sent() });
  } finally {
    clearTimeout(timer);
  }
}
