// The event stream that tells the current view which keys have changed.
//
// A browser opens at most six connections to a host, for all tabs together. Therefore a hidden tab
// closes its stream, and only the three tabs that were used last keep theirs; other visible tabs
// poll.

import { useLayoutEffect, useRef } from '../lib/preact.js';
import { send } from './api.js';
import { field } from './bytes.js';
import { epoch } from './session.js';
import { Store, useStore } from './store.js';
import { sleep, untilVisible } from './wait.js';

const maxStreams = 3;
const maxScopes = 64;
const pollMillis = 3000;
const silenceMillis = 40_000; // the member sends data at least every 25 s

/** @type {Changes} */
const everything = { all: true, keys: [] };
const changes = new Store(everything);
export const liveState = new Store(/** @type {'off' | 'live' | 'polling' | 'lost'} */ ('off'));

const tabs = new BroadcastChannel('concord-streams');
const ownTab = Math.random();
/** The tabs that have opened a stream after this one. */
const newerTabs = new Set();
let closeStream = () => {};

tabs.addEventListener('message', ({ data: { tab, open } }) => {
  if (open) newerTabs.add(tab);
  else newerTabs.delete(tab);
  if (newerTabs.size >= maxStreams) closeStream();
});
addEventListener('focus', () => newerTabs.clear());
addEventListener('pagehide', () => tabs.postMessage({ tab: ownTab, open: false }));
document.addEventListener('visibilitychange', () => document.hidden && closeStream());

/**
 * Reports a change that this page has made, without waiting for the stream.
 * @param {Bytes[]} [keys]
 */
export const announce = (keys) => changes.set(keys ? { all: false, keys } : everything);

/** @param {string} event The lines of a server-sent event. */
function dispatch(event) {
  const lines = event.split('\n');
  if (lines.includes('event: failed')) throw new Error('the stream has failed');
  if (liveState.value !== 'live' && lines.some((line) => line.startsWith('id: '))) {
    liveState.set('live');
    announce(); // keys may have changed while the stream was closed
  }
  const data = lines.filter((line) => line.startsWith('data: ')).map((line) => line.slice(6)).join('');
  if (!data) return;
  /** @type {{events: Item[], omitted?: number}} */
  const { events, omitted } = JSON.parse(data);
  changes.set({ all: Boolean(omitted), keys: events.map((change) => field(change, 'key')) });
}

/**
 * Reads one stream until it ends. EventSource cannot send the header for the cookie.
 * @param {Scope[]} scopes
 */
async function readStream(scopes) {
  const abort = new AbortController();
  const close = () => abort.abort();
  closeStream = close;
  const names = (/** @type {boolean} */ prefix) => scopes.filter((scope) => scope.prefix === prefix).map((scope) => scope.name);
  const params = { prefix: names(true), key: names(false), 'keys-only': true, interval: '1s' };
  let watchdog = setTimeout(close, silenceMillis);
  tabs.postMessage({ tab: ownTab, open: true });
  try {
    const response = await send('GET', 'watch', { params, signal: abort.signal });
    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
    let rest = '';
    for (let part; reader && !(part = await reader.read()).done;) {
      clearTimeout(watchdog);
      watchdog = setTimeout(close, silenceMillis);
      const events = (rest + part.value).split('\n\n');
      rest = events.pop() ?? '';
      events.forEach(dispatch);
    }
  } catch {
    // The caller shows that the stream is lost, and the requests of the view show the cause.
  }
  clearTimeout(watchdog);
  close();
  if (closeStream === close) tabs.postMessage({ tab: ownTab, open: false });
}

/** @param {Scope[]} scopes @param {AbortSignal} signal */
async function follow(scopes, signal) {
  const mustPoll = () => scopes.length > maxScopes || newerTabs.size >= maxStreams;
  while (!signal.aborted) {
    if (mustPoll()) {
      liveState.set('polling');
      await sleep(pollMillis, signal);
    } else if (!document.hidden) {
      newerTabs.clear();
      await readStream(scopes);
      if (signal.aborted) return;
      liveState.set(mustPoll() ? 'polling' : 'lost');
      await sleep(1000, signal);
    }
    await untilVisible();
    if (!signal.aborted && liveState.value !== 'live') announce();
  }
}

/**
 * Watches keys as long as the component exists. Only one component of a view may call it.
 * @param {Scope[]} scopes
 */
export function useStream(scopes) {
  useLayoutEffect(() => {
    const abort = new AbortController();
    if (scopes.length > 0) follow(scopes, abort.signal);
    return () => {
      abort.abort();
      closeStream();
      liveState.set('off');
    };
  }, [JSON.stringify(scopes), useStore(epoch)]);
}

/** Calls a function after changes. @param {(changes: Changes) => void} listener */
export function useChanges(listener) {
  const latest = useRef(listener);
  latest.current = listener;
  useLayoutEffect(() => changes.listen((batch) => latest.current(batch)), []);
}

/**
 * Refreshes a query after changes of the keys that concern it.
 * @param {{refresh: () => void}} query @param {(key: Bytes) => boolean} concerns
 */
export function useLive(query, concerns) {
  useChanges(({ all, keys }) => (all || keys.some(concerns)) && query.refresh());
}
