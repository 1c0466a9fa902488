import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from '../../lib/preact.js';
import { useChanges } from '../../core/live.js';
import { readableScopes } from '../../core/rights.js';
import { go } from '../../core/route.js';
import { epoch } from '../../core/session.js';
import { useStore } from '../../core/store.js';
import { Problem } from '../../parts/notices.js';
import { keysLink } from './links.js';
import { idOf, RowList } from './rowlist.js';
import { TreeModel } from './treemodel.js';

/** @typedef {import('./treemodel.js').Row} Row */

/**
 * @param {{selected: string, target: Bytes, rev: string | undefined}} props The tree scrolls to the
 *   name target.
 */
export function Tree({ selected, target, rev }) {
  const roots = readableScopes();
  const model = useMemo(() => new TreeModel(roots, rev), [JSON.stringify(roots), rev]);
  const [rows, error] = [useStore(model.rows), useStore(model.error)];
  const [focus, setFocus] = useState(/** @type {{id: string} | undefined} */ (undefined));
  const [changed, setChanged] = useState(/** @type {Set<Bytes>} */ (new Set()));
  const clicked = useRef(''); // a row that the user has chosen is already visible, and may have been closed
  useLayoutEffect(() => () => model.close(), [model]);
  useLayoutEffect(() => epoch.listen(() => model.invalidate({ all: true, keys: [] })), [model]);
  useChanges((changes) => setChanged(model.invalidate(changes)));
  useEffect(() => {
    const timer = changed.size > 0 ? setTimeout(() => setChanged(new Set()), 1200) : 0;
    return () => clearTimeout(timer);
  }, [changed]);
  useLayoutEffect(() => {
    const known = clicked.current === target;
    clicked.current = '';
    if (!target || known) return;
    model.reveal(target).then(() => {
      const loaded = model.rows.value.filter((row) => row.kind === 'key' || row.kind === 'folder');
      const row = loaded.find(({ name }) => name >= target) ?? loaded.at(-1);
      setFocus(row && { id: idOf(row) });
    });
  }, [model, target]);
  /** @param {Row} row */
  function onChoose({ kind, name, open, page }) {
    if (kind === 'skipped' || kind === 'loading') return page && model.load(page);
    if (kind === 'folder') model.setOpen(name, !open);
    clicked.current = name === target ? '' : name;
    return go(keysLink(kind === 'folder' ? { prefix: name } : { key: name }));
  }
  return html`
    <${Problem} error=${error} />
    ${rows.length === 0 ? html`<p class="loading">No keys</p>` : html`
      <${RowList} label="Keys" ...${{ rows, selected, focus, changed, onChoose }}
        onVisible=${(/** @type {Row[]} */ shown) => model.setVisible(shown)}
        onOpen=${(/** @type {Row} */ row, /** @type {boolean} */ open) => model.setOpen(row.name, open)} />`}`;
}
