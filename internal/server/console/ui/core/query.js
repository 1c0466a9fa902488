// Hooks that load data and run changes.

import { useLayoutEffect, useMemo, useRef, useState } from '../lib/preact.js';
import { ApiError, isTemporary, loginNeeded } from './api.js';
import { epoch, pageProblem } from './session.js';
import { useStore } from './store.js';
import { untilVisible } from './wait.js';

const retryMillis = 3000;

/**
 * After a slow request, a live update waits ten times as long as the request took, so that a query
 * that reads all keys cannot keep a core busy. The first milliseconds count as the delay of the
 * network.
 * @param {number} took
 */
const restAfter = (took) => Math.min(30_000, 10 * Math.max(0, took - 100));

/** Runs one request at a time, and repeats it on demand. */
class Loader {
  abort = new AbortController();
  running = false;
  /** The time of the next request, and the earliest time of a live update. */
  due = Infinity;
  rested = 0;
  timer = 0;

  /**
   * @param {(signal: AbortSignal) => Promise<number>} load Returns the milliseconds until the next
   *   request.
   * @param {boolean} costly Whether a slow request extends this time.
   */
  constructor(load, costly) {
    this.load = load;
    this.costly = costly;
  }

  /** @param {number} time */
  schedule(time) {
    this.due = Math.min(this.due, time);
    clearTimeout(this.timer);
    if (!this.running && this.due < Infinity) this.timer = setTimeout(() => this.run(), this.due - performance.now());
  }

  async run() {
    this.running = true;
    await untilVisible();
    if (this.abort.signal.aborted) return;
    this.due = Infinity;
    const began = performance.now();
    const pause = await this.load(this.abort.signal);
    const now = performance.now();
    this.running = false;
    this.rested = now + restAfter(now - began);
    if (this.due > 0) this.due = Math.max(this.due, this.rested);
    this.schedule(Math.max(now + pause, this.costly ? this.rested : 0));
  }
}

/**
 * @template T
 * @typedef {object} Query
 * @property {T | undefined} data It remains during a temporary error.
 * @property {unknown} error
 * @property {() => void} reload Loads the data again at once.
 * @property {() => void} refresh Is like reload, for a live update.
 */

/**
 * Loads the data of a component, and loads it again when an input changes.
 * @template T
 * @param {(signal: AbortSignal) => Promise<T>} load
 * @param {unknown[]} inputs
 * @param {{every?: number, costly?: boolean}} options every polls in milliseconds; costly limits
 *   the rate of updates.
 * @returns {Query<T>}
 */
export function useQuery(load, inputs, { every = Infinity, costly = false } = {}) {
  const id = JSON.stringify(inputs);
  const [result, setResult] = useState(/** @type {{id?: string, data?: T, error?: unknown}} */ ({}));
  const latest = useRef(load);
  latest.current = load;
  const loader = useMemo(() => new Loader(async (signal) => {
    try {
      const data = await latest.current(signal);
      if (!signal.aborted) setResult({ id, data });
      return every;
    } catch (error) {
      const keep = isTemporary(error) || loginNeeded.value;
      if (!signal.aborted) setResult((old) => ({ id, error, data: keep && old.id === id ? old.data : undefined }));
      return isTemporary(error) ? retryMillis : Infinity;
    }
  }, costly && every < Infinity), [id, useStore(epoch)]);
  useLayoutEffect(() => {
    loader.run();
    return () => loader.abort.abort();
  }, [loader]);
  const { data, error } = result.id === id ? result : {};
  return { data, error, reload: () => loader.schedule(0), refresh: () => loader.schedule(costly ? loader.rested : 0) };
}

/**
 * Returns the state of a change that the user starts. run ignores a second click while the change
 * is running.
 * @param {string} name Names the change if it fails after the user has left its dialog or view.
 */
export function useAction(name) {
  const [state, setState] = useState({ busy: false, error: /** @type {unknown} */ (undefined) });
  const running = useRef(false);
  const left = useRef(false);
  useLayoutEffect(() => () => void (left.current = true), []);
  /** @param {() => Promise<unknown>} action */
  async function run(action) {
    if (running.current) return;
    running.current = true;
    setState({ busy: true, error: undefined });
    try {
      await action();
      setState({ busy: false, error: undefined });
    } catch (error) {
      setState({ busy: false, error });
      const { message, next } = /** @type {ApiError} */ (error);
      if (left.current) pageProblem.set(new ApiError(0, { message: `${name}: ${message}`, next }));
    }
    running.current = false;
  }
  return { ...state, run };
}
