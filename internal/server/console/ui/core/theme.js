// Light and dark mode. The console follows the operating system until the user chooses the other
// mode.

import { Store } from './store.js';

const system = matchMedia('(prefers-color-scheme: dark)');
const systemTheme = () => (system.matches ? 'dark' : 'light');

/**
 * A browser that blocks storage throws an error.
 * @template T
 * @param {(storage: Storage) => T} use
 */
function withStorage(use) {
  try {
    return use(localStorage);
  } catch {
    return null;
  }
}

const chosen = () => withStorage((storage) => storage.getItem('concord-theme')) ?? systemTheme();
const apply = () => (document.documentElement.dataset.theme = theme.value);

export const theme = new Store(chosen());
theme.listen(apply);
system.addEventListener('change', () => theme.set(chosen()));
apply();

export function toggleTheme() {
  const next = theme.value === 'dark' ? 'light' : 'dark';
  withStorage((storage) => (next === systemTheme() ? storage.removeItem('concord-theme') : storage.setItem('concord-theme', next)));
  theme.set(next);
}
