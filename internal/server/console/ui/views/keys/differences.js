// The differences between a source and a target, from which a person chooses.

import { html, useMemo, useState } from '../../lib/preact.js';
import { show, toField } from '../../core/bytes.js';
import { count } from '../../core/format.js';
import { Change, plannedChange } from '../history/changes.js';

/** @typedef {import('./copyplan.js').Pair} Pair */

const pageRows = 100;

/**
 * @param {{pair: Pair, chosen: boolean, onChoose?: (chosen: boolean) => void, expanded: boolean}}
 *   props
 */
function Difference({ pair, chosen, onChoose, expanded }) {
  const { from, to, source, target } = pair;
  const change = useMemo(() => ({
    ...plannedChange(to, target?.value, source?.value), ttl_ms: source?.item.ttl_ms, counterpart: toField('key', from),
  }), [pair]);
  const words = { create: 'only in the source', update: 'differs', delete: 'only in the target' };
  return html`
    <li>
      ${onChoose && html`
        <label class="check">
          <input type="checkbox" aria-label="${source ? 'Take' : 'Delete'} ${show(to)}" checked=${chosen}
            onChange=${() => onChoose(!chosen)} />
        </label>`}
      <${Change} change=${change} planned word=${!chosen && words[change.change]} expanded=${expanded} />
    </li>`;
}

/**
 * @param {{pairs: Pair[], isChosen: (pair: Pair) => boolean, mayChoose: (pair: Pair) => boolean,
 *   onChoose: (pairs: Pair[], chosen: boolean) => void}} props
 */
export function Differences({ pairs, isChosen, mayChoose, onChoose }) {
  const [limit, setLimit] = useState(pageRows);
  const differing = pairs.filter(({ kind }) => kind !== 'same');
  /** @param {Pair['kind']} kind @param {string} label */
  function group(kind, label) {
    const all = differing.filter((pair) => pair.kind === kind && mayChoose(pair));
    const complete = all.every(isChosen);
    return all.length > 1 && html`
      <label class="check">
        <input type="checkbox" checked=${complete} onChange=${() => onChoose(all, !complete)} />${label} (${all.length})
      </label>`;
  }
  return html`
    <p role="status"><strong>${count(differing.length, 'difference')}</strong>, ${count(pairs.length - differing.length, 'equal key')}</p>
    <div class="choices">
      ${group('create', 'Take all new keys')}${group('update', 'Take all different values')}${group('delete', 'Delete all other keys')}
    </div>
    <ul class="differences">
      ${differing.slice(0, limit).map((pair) => html`
        <${Difference} key=${pair.to} pair=${pair} chosen=${isChosen(pair)} expanded=${pairs.length === 1}
          onChoose=${mayChoose(pair) ? (/** @type {boolean} */ chosen) => onChoose([pair], chosen) : undefined} />`)}
    </ul>
    ${differing.length > limit && html`
      <p><button type="button" class="small" onClick=${() => setLimit(limit + 5 * pageRows)}>
        ${count(differing.length - limit, 'more difference')}
      </button></p>`}`;
}
