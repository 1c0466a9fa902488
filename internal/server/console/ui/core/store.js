// Values that several components share.

import { useLayoutEffect, useState } from '../lib/preact.js';

/** @template T */
export class Store {
  /** @type {Set<(value: T) => void>} */
  #listeners = new Set();

  /** @param {T} value */
  constructor(value) {
    this.value = value;
  }

  /** @param {T} value */
  set(value) {
    this.value = value;
    for (const listener of [...this.#listeners]) listener(value);
  }

  /** Returns the function that removes the listener. @param {(value: T) => void} listener */
  listen(listener) {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }
}

/**
 * Returns the value of a store, and renders the component again after each change.
 * @template T
 * @param {Store<T>} store
 */
export function useStore(store) {
  const [, setCount] = useState(0);
  const rendered = store.value;
  useLayoutEffect(() => {
    const update = () => setCount((count) => count + 1);
    if (store.value !== rendered) update();
    return store.listen(update);
  }, [store]);
  return rendered;
}
