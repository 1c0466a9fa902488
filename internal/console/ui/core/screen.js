import { Store } from './store.js';

const query = matchMedia('(max-width: 1100px)');

/** Is true if two texts do not fit side by side. */
export const oneColumn = new Store(query.matches);
query.addEventListener('change', () => oneColumn.set(query.matches));
