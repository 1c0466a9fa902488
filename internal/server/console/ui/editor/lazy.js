// Loads CodeMirror, which is larger than all other files together, when a view first shows a value.

import { html, useEffect } from '../lib/preact.js';
import { Store, useStore } from '../core/store.js';
import { imported, NotLoaded } from '../parts/lazy.js';
import { Loading } from '../parts/notices.js';

const loaded = new Store(/** @type {typeof import('./code.js') | null | undefined} */ (undefined));

/** @param {'Code' | 'Diff'} name */
const lazy = (name) => (/** @type {object} */ props) => {
  const module = useStore(loaded);
  useEffect(() => {
    if (module === undefined) imported(import('./code.js')).then((code) => loaded.set(code));
  }, []);
  if (module === null) return html`<${NotLoaded} what="The editor" />`;
  return module ? html`<${module[name]} ...${props} />` : html`<div class="code"><${Loading} /></div>`;
};

export const Code = lazy('Code');
export const Diff = lazy('Diff');
