// Requests to the HTTP API of the member that served the page.

import { percentEncode, queryOf } from './bytes.js';
import { Store } from './store.js';

/** Is true after a response with the status 401, until the next login. */
export const loginNeeded = new Store(false);

/**
 * The cluster whose data the page shows. Members of another cluster reject the requests of the
 * page.
 */
export const clusterID = new Store('');
/** The routes that find out which cluster responds. */
const anyCluster = ['login', 'auth/self', 'cluster/status', 'cluster/identity', 'cluster/secret-keys'];

/** The milliseconds by which the clock of the member is ahead of the clock of the browser. */
let clockOffset = 0;

/** Is like Date.now, for comparisons with the times that a member reports. */
export const memberTime = () => Date.now() + clockOffset;

/** @param {Response} response */
function compareClocks(response) {
  const offset = Date.parse(response.headers.get('Date') ?? '') - Date.now();
  if (!isNaN(offset)) clockOffset = Math.abs(offset) > 5000 ? offset : 0; // the header has whole seconds, and arrives with a delay
}

export class ApiError extends Error {
  /**
   * @param {number} status 0 means that no response has arrived.
   * @param {{message: string, next?: string, reason?: string}} body
   */
  constructor(status, { message, next = '', reason = '' }) {
    super(message);
    this.status = status;
    this.next = next;
    this.reason = reason;
  }
}

/** @param {unknown} error */
export const statusOf = (error) => (error instanceof ApiError ? error.status : -1);

/** @param {unknown} error */
export const isTemporary = (error) => [0, 429, 502, 503, 504].includes(statusOf(error));

/**
 * Reports whether the member is not open yet, for example because it waits for other members.
 * @param {unknown} error
 */
export const isStarting = (error) => error instanceof ApiError && error.message.startsWith('the member does not serve requests yet');

/**
 * Returns the address of a route. It is relative to the page, so that it keeps the path of a
 * reverse proxy.
 */
export const urlOf = (/** @type {string} */ path, /** @type {Params} */ params = {}) =>
  new URL(`../v1/${path}${queryOf(params)}`, location.href).href;

/**
 * @typedef {object} Options
 * @property {Params} [params]
 * @property {unknown} [json] The body, as JSON.
 * @property {BodyInit} [body]
 * @property {Record<string, string>} [headers]
 * @property {Bytes} [message] The reason of a change, for the history.
 * @property {AbortSignal} [signal]
 */

/**
 * Sends a request, and throws an ApiError unless it succeeds.
 * @param {string} method @param {string} path @param {Options} options
 */
export async function send(method, path, { params, json, body, headers, message, signal } = {}) {
  // Some routes accept a client certificate only with this content type.
  const always = { 'Concord-Cookie': 'true', 'Content-Type': 'application/json', Accept: 'application/json' };
  if (clusterID.value && !anyCluster.includes(path)) headers = { 'Concord-Cluster': clusterID.value, ...headers };
  if (message) headers = { 'Concord-Message': percentEncode(message), ...headers };
  let response;
  try {
    response = await fetch(urlOf(path, params), {
      method, signal, cache: 'no-store', headers: { ...always, ...headers }, body: json === undefined ? body : JSON.stringify(json),
    });
  } catch {
    throw noResponse(method);
  }
  compareClocks(response);
  if (response.ok) return response;
  if (response.status === 401 && path !== 'login' && !loginNeeded.value) loginNeeded.set(true);
  throw await errorOf(response);
}

/** @param {string} method */
const noResponse = (method) => new ApiError(0, {
  message: 'the member does not respond', next: method === 'GET' || method === 'HEAD' ? '' : 'check whether the change was made',
});

/** @param {Response} response */
async function errorOf(response) {
  const text = await response.text().catch(() => '');
  const type = response.headers.get('Content-Type') ?? '';
  if (type.startsWith('application/json') && text.includes('"message"')) return new ApiError(response.status, JSON.parse(text));
  // A proxy has responded, or the member has rejected the headers Host or Origin.
  const message = type.startsWith('text/plain') && text.trim() ? text.trim() : `the response has the status ${response.status}`;
  return new ApiError(response.status, { message });
}

/**
 * Is like send, and returns the JSON of the response.
 * @param {string} method @param {string} path @param {Options} [options] @returns {Promise<any>}
 */
export async function call(method, path, options) {
  return jsonOf(await send(method, path, options), method);
}

/** A response that ends early counts as lost. @param {Response} response @returns {Promise<any>} */
export const jsonOf = (response, method = 'GET') => response.json().catch(() => Promise.reject(noResponse(method)));

/** @param {string} path @param {Params} [params] @param {AbortSignal} [signal] */
export const get = (path, params, signal) => call('GET', path, { params, signal });
