// Requests a JWT from GitHub Actions. A runner can be behind a proxy, which fetch ignores.
// An agent with the option proxyEnv ignores the signal while it waits for the proxy.

import { once } from 'node:events';
import http, { type IncomingMessage } from 'node:http';
import https from 'node:https';
import type { Socket } from 'node:net';
import { json } from 'node:stream/consumers';
import { connect } from 'node:tls';

export async function askGitHub(url: URL, audience: string): Promise<string> {
  url.searchParams.set('audience', audience);
  const headers = { Host: url.host, Authorization: `Bearer ${process.env.ACTIONS_ID_TOKEN_REQUEST_TOKEN ?? ''}` };
  const [signal, proxy] = [AbortSignal.timeout(10_000), proxyFor(url)];
  const socket = proxy && (await tunnel(proxy, url, signal));
  const route = socket ? { createConnection: () => connect({ socket, servername: url.hostname }) } : { agent: false };
  const [response] = (await once(send(url, { headers, signal, ...route }), 'response')) as [IncomingMessage];
  const body = (await json(response).catch(() => null)) as { value?: string } | null;
  if (!body?.value) throw new Error(`the response of GitHub with the status ${response.statusCode} contains no JWT`);
  return body.value;
}

function send(url: URL, options: http.RequestOptions): http.ClientRequest {
  const request = (url.protocol === 'https:' ? https : http).request(url, options);
  return request.on('error', () => undefined).end(); // after the headers, the response reports the error
}

function proxyFor({ protocol, hostname }: URL): URL | undefined {
  const { https_proxy, HTTPS_PROXY, no_proxy, NO_PROXY } = process.env;
  const proxy = https_proxy || HTTPS_PROXY;
  const domains = (no_proxy || NO_PROXY || '').toLowerCase().split(/[\s,]+/).map((entry) => entry.replace(/^\*?\.|:443$/g, ''));
  if (!proxy || protocol !== 'https:' || domains.some((domain) => domain === '*' || `.${hostname}`.endsWith(`.${domain}`))) return;
  return new URL(proxy.includes('://') ? proxy : `http://${proxy}`);
}

async function tunnel(proxy: URL, target: URL, signal: AbortSignal): Promise<Socket> {
  const path = `${target.hostname}:${target.port || 443}`;
  const credentials = Buffer.from(decodeURIComponent(`${proxy.username}:${proxy.password}`)).toString('base64');
  const headers = proxy.username ? { 'Proxy-Authorization': `Basic ${credentials}` } : {};
  const request = send(new URL(proxy.origin), { method: 'CONNECT', path, headers, signal, agent: false });
  const [response, socket] = (await once(request, 'connect')) as [IncomingMessage, Socket];
  if (response.statusCode === 200) return socket;
  socket.destroy();
  throw new Error(`the proxy has responded with the status ${response.statusCode}`);
}
