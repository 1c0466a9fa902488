// Shows changes of keys, their authors, and the gaps of the history.

import { html, useMemo, useState } from '../../lib/preact.js';
import { ApiError } from '../../core/api.js';
import { field, show, showText, toField, toText } from '../../core/bytes.js';
import { concord } from '../../core/commands.js';
import { count, duration, sentence, size } from '../../core/format.js';
import { useQuery } from '../../core/query.js';
import { link } from '../../core/route.js';
import { looksSecret } from '../../core/secrets.js';
import { Diff } from '../../editor/lazy.js';
import { formatOf } from '../../editor/syntax.js';
import { maxShownBytes } from '../../editor/values.js';
import { Commands } from '../../parts/copy.js';
import { Icon } from '../../parts/icon.js';
import { Badge, Empty, Loaded } from '../../parts/notices.js';
import { readChange } from './data.js';
import { ServiceEvent } from './serviceevent.js';

const kinds = { create: ['created', 'good'], update: ['changed', 'info'], delete: ['deleted', 'bad'] };

/** @type {Record<string, string | undefined>} */
const reasons = {
  excluded: 'the history does not record its values', purged: 'its old values were purged', gap: 'the history has a gap',
  changed: 'it has changed again', lease_ended: 'its lease has ended', ttl_ended: 'its TTL has ended', temporary: 'it has a lease or TTL',
  too_large: 'the change was too large to record', coordination: 'it belongs to a lock, a queue or a service',
  unverified: 'a gap in the history can hide a later change',
  unchecked: 'its service instance would have no health check; register the instance again',
};

/**
 * Describes a change that has not been made. A missing value means a missing key.
 * @param {Bytes} key @param {Bytes | undefined} before @param {Bytes | undefined} after
 * @returns {KeyChange}
 */
export function plannedChange(key, before, after) {
  const [old, next] = [before, after].map((value) =>
    (value === undefined ? undefined : { mod_revision: 0, size: value.length, ...toField('value', value) }));
  return { ...toField('key', key), change: old ? (next ? 'update' : 'delete') : 'create', old, new: next };
}

/** @param {{change: KeyChange, planned?: boolean}} props A planned change has not been made. */
export function Kind({ change: { change, expired }, planned }) {
  const [word, tone] = expired ? ['expired', 'warn'] : kinds[change];
  return html`<${Badge} tone=${tone}>${planned ? `will be ${word}` : word}<//>`;
}

/** @param {{change: KeyChange}} props */
export const Traits = ({ change }) =>
  [change.class, change.ttl_ms && `TTL ${duration(change.ttl_ms)}`].filter(Boolean).map((text) => html` <${Badge}>${text}<//>`);

/** @param {{author: Author}} props */
export function AuthorName({ author: { user, stated_name: stated, interface: via, address } }) {
  const name = user ?? (stated === undefined ? (via === 'cluster' ? 'The cluster' : 'Anonymous') : '');
  return html`
    <span title=${[via, address].filter(Boolean).join(', ')}>
      <strong>${showText(name)}</strong>
      ${stated !== undefined &&
        html` <span class=${user ? '' : 'strong'}>${showText(stated)}</span> <span class="muted">(unverified)</span>`}
    </span>`;
}

/** @param {Author} author */
export const messageOf = ({ message, reverts, restores }) =>
  [reverts && `Undoes revision ${reverts}`, restores && `Restores revision ${restores}`, message].filter(Boolean).join(' · ');

/** Locks, jobs and leased instances belong to running programs. @param {KeyChange} change */
export const isRevertible = (change) => !change.class || (change.class === 'service' && !(change.new ?? change.old)?.lease);

/** @param {KeyChange} change */
export const isTooLarge = (change) => [change.old, change.new].some((version) => (version?.size ?? 0) > maxShownBytes);

/** @param {Version | undefined} version */
const valueOf = (version) => (version ? field(version, 'value') : '');

/** The copy of a secret is secret too. @param {KeyChange} change */
const isSecret = (change) =>
  looksSecret(field(change, 'key'), change.old?.value, change.new?.value) || looksSecret(field(change.counterpart ?? {}, 'key'));

const maxInlineLength = 60;

/** Shows short values beside a folded change. @param {{change: KeyChange}} props */
function InlineValues({ change }) {
  const texts = [change.old, change.new].filter(Boolean).map((version) => version?.value);
  const areShort = texts.every((text) => text !== undefined && text.length <= maxInlineLength);
  return areShort && !isSecret(change) && html`
    <span class="mono muted cut">${texts.map((text) => showText(text?.replace(/\n$/, '') || '""')).join(' → ')}</span>`;
}

/** Shows how the value has changed. @param {{change: KeyChange}} props */
export function ValueDiff({ change }) {
  const key = field(change, 'key');
  const [revealed, setRevealed] = useState(false);
  const secret = useMemo(() => isSecret(change), [change]);
  const note = (/** @type {Children} */ text) => html`<p class="diff-note">${text}</p>`;
  const sizes = [change.old, change.new].flatMap((version) => (version ? size(version.size ?? valueOf(version).length) : [])).join(' → ');
  if (change.omitted) return note(`No values: ${reasons[change.omitted] ?? change.omitted}.`);
  if (isTooLarge(change)) return note(`Too large to compare: ${sizes}.`);
  if (secret && !revealed) {
    const button = html`<button type="button" class="small" onClick=${() => setRevealed(true)}>Show values</button>`;
    return note(html`The name or the content suggests a secret. ${button}`);
  }
  const [before, after] = [change.old, change.new].map((version) => toText(valueOf(version)));
  if (valueOf(change.old) === valueOf(change.new)) return note(change.change === 'update'
    ? 'The value is the same.' : 'The value is empty.');
  if (before === undefined || after === undefined) return note(`Binary data: ${sizes}.`);
  return html`<${Diff} before=${before} after=${after} format=${formatOf(key, after || before)} />`;
}

/**
 * Loads the values of a change that was listed without them.
 * @param {{change: KeyChange, rev: number}} props
 */
function RecordedDiff({ change, rev }) {
  const key = field(change, 'key');
  const query = useQuery(async (signal) => (isTooLarge(change) ? change : readChange(key, rev, signal)), [key, rev]);
  return html`<${Loaded} query=${query}>${(/** @type {KeyChange} */ full) => html`<${ValueDiff} change=${full} />`}<//>`;
}

/**
 * @param {{change: KeyChange, rev?: number, expanded?: boolean, links?: boolean,
 *   planned?: boolean, word?: string}} props With rev, the change has no values yet. word replaces
 *   the kind of the change.
 */
export function Change({ change, rev, expanded = false, links, planned, word }) {
  const [open, setOpen] = useState(expanded);
  const key = field(change, 'key');
  return html`
    <div class="change">
      <div class="change-head">
        <button type="button" class="disclosure" aria-expanded=${open} onClick=${() => setOpen(!open)}>
          <${Icon} name="chevron" />${word ? html`<${Badge}>${word}<//>` : html`<${Kind} change=${change} planned=${planned} />`}
          <span class="mono">${show(key)}</span>
        </button>
        ${planned && !open && html`<${InlineValues} change=${change} />`}
        <${ServiceEvent} change=${change} rev=${rev} /><${Traits} change=${change} />
        ${links && html`<a href=${link('keys', { key, tab: 'history' })} aria-label="Versions of ${show(key)}">Versions</a>`}
      </div>
      ${open && (rev ? html`<${RecordedDiff} change=${change} rev=${rev} />` : html`<${ValueDiff} change=${change} />`)}
    </div>`;
}

/**
 * Lists changes that contain their values, and opens the first ones.
 * @param {{changes: KeyChange[], total?: number, links?: boolean, planned?: boolean}} props
 */
export const ChangeList = ({ changes, total = changes.length, links, planned }) => changes.length > 0 && html`
  <div>
    ${changes.map((change, i) => html`<${Change} key=${field(change, 'key')} expanded=${i < 3} ...${{ change, links, planned }} />`)}
    ${total > changes.length && html`<p class="muted">and ${count(total - changes.length, 'more key')}</p>`}
  </div>`;

/** @param {{keys: OmittedKey[], total?: number}} props */
export const Omitted = ({ keys, total = keys.length }) => html`
  <ul class="names">${keys.map((k) => html`
    <li>${show(field(k, 'key'))} <span class="muted">${reasons[k.reason] ?? k.reason}</span></li>`)}
    ${total > keys.length && html`<li>and ${count(total - keys.length, 'more key')}</li>`}
  </ul>`;

/** @param {{gaps: Gap[]}} props */
export const Gaps = ({ gaps }) => gaps.map((gap) => html`<p class="gap"><${Icon} name="info" />${sentence(gap.text)}</p>`);

/**
 * Is like Loaded, but explains how to enable the history.
 * @template T
 * @param {{query: import('../../core/query.js').Query<T>, children: (data: T) => Children}} props
 */
export function LoadedHistory({ query, children }) {
  if (!(query.error instanceof ApiError) || query.error.reason !== 'HISTORY_DISABLED') {
    return html`<${Loaded} query=${query}>${children}<//>`;
  }
  return html`
    <${Empty} icon="history" title="The history is off">
      <p>With the history, each member records the author, the time and the old value of each change, so that you can undo it.</p>
      <${Commands} concord=${concord('cluster history', [], { enable: true })} />
    <//>`;
}
