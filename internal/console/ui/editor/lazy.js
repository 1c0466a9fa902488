// Loads CodeMirror, which is larger than all other files together, when a view first shows a value.

import { html, useEffect } from '../lib/preact.js';
import { Store, useStore } from '../core/store.js';
import { Loading, Problem } from '../parts/notices.js';

const loaded = new Store(/** @type {typeof import('./code.js') | Error | undefined} */ (undefined));

/** @param {'Code' | 'Diff'} name */
const lazy = (name) => (/** @type {object} */ props) => {
  const module = useStore(loaded);
  useEffect(() => {
    if (!module) import('./code.js').then((code) => loaded.set(code),
      () => loaded.set(new Error('the editor cannot be loaded; reload the page')));
  }, []);
  if (module instanceof Error) return html`<${Problem} error=${module} />`;
  return module ? html`<${module[name]} ...${props} />` : html`<div class="code"><${Loading} /></div>`;
};

export const Code = lazy('Code');
export const Diff = lazy('Diff');
