import { html, useState } from '../../lib/preact.js';
import { ApiError, call } from '../../core/api.js';
import { field, show, toField } from '../../core/bytes.js';
import { concord, curl } from '../../core/commands.js';
import { count, sentence } from '../../core/format.js';
import { announce } from '../../core/live.js';
import { useQuery } from '../../core/query.js';
import { Confirm } from '../../parts/dialog.js';
import { Notice, toast } from '../../parts/notices.js';
import { Affected } from '../keys/effects.js';
import { ChangeList, Gaps, LoadedHistory, Omitted } from './changes.js';
import { selectionOf } from './data.js';
import { useMessage } from './message.js';

/**
 * Names the effect of a plan. A long plan lists only its first changes.
 * @param {UndoPlan | undefined} plan
 */
function effectOf(plan) {
  const { changes = [], keys = 0 } = plan ?? {};
  const deleted = changes.filter(({ change }) => change === 'delete').length;
  const [all, others] = [count(keys, 'key'), count(keys - deleted, 'key')];
  if (changes.length < keys) return { verb: `Change or delete ${all}`, done: `Changed or deleted ${all}`, danger: true };
  if (deleted === 0) return { verb: `Restore ${all}`, done: `Restored ${all}`, danger: false };
  if (deleted === keys) return { verb: `Delete ${all}`, done: `Deleted ${all}`, danger: true };
  return { verb: `Restore ${others}, delete ${deleted}`, done: `Restored ${others}, deleted ${deleted}`, danger: true };
}

/**
 * Reverts the change at a revision, or restores the state at rev, for the keys in scope. It makes
 * only the changes of its preview.
 * @param {{scope: Scope, revision?: number, rev?: number, onClose: () => void}} props
 */
export function Undo({ scope, revision, rev, onClose }) {
  const [options, setOptions] = useState({ force: false, partial: false });
  const json = {
    ...(scope.name && toField(scope.prefix ? 'prefix' : 'key', scope.name)), revisions: revision && [revision], rev,
    force: options.force || undefined, partial: options.partial || undefined,
  };
  /** @type {import('../../core/query.js').Query<UndoPlan>} */
  const query = useQuery((signal) => call('POST', 'history/undo', { json: { ...json, dry_run: true }, signal }), [json]);
  const plan = query.data;
  const { message, messageField } = useMessage();
  async function run() {
    try {
      /** @type {UndoPlan} */
      const done = await call('POST', 'history/undo', { json: plan?.request, message });
      toast(done.warning ?? `${effectOf(done).done}${done.skipped_keys > 0 ? `, skipped ${done.skipped_keys}` : ''}`);
    } catch (error) {
      query.reload();
      const conflict = error instanceof ApiError && error.reason === 'UNDO_CONFLICT';
      throw conflict ? new Error('another client has changed a key since the preview; check the new preview') : error;
    } finally {
      announce();
    }
  }
  /** @param {'force' | 'partial'} name @param {string} label */
  const option = (name, label) => html`
    <label class="check">
      <input type="checkbox" checked=${options[name]} onChange=${() => setOptions({ ...options, [name]: !options[name] })} />${label}
    </label>`;
  /** @param {UndoPlan} p */
  const preview = (p) => html`
    ${p.keys === 0 && p.skipped_keys === 0 && p.gaps.length === 0 && !p.refusal && html`
      <${Notice} tone="info">The keys already have this state.<//>`}
    ${p.transactions > 1 && html`<${Notice} tone="warn">This needs ${p.transactions} transactions; clients can see a part of it.<//>`}
    ${p.cautions?.map((text) => html`<${Notice} tone="warn">${sentence(text)}<//>`)}
    <${ChangeList} changes=${p.changes} total=${p.keys} planned />
    ${p.skipped_keys > 0 && html`
      <div><p>${count(p.skipped_keys, 'key')} cannot be restored:</p><${Omitted} keys=${p.skipped} total=${p.skipped_keys} /></div>`}
    <${Gaps} gaps=${p.gaps} /><${Affected} keys=${p.changes.map((change) => field(change, 'key'))} />
    ${p.refusal && html`<${Notice} tone="warn">${sentence(p.refusal)}<//>`}
    ${(options.force || p.skipped.some(({ reason }) => reason === 'changed' || reason === 'unverified')) &&
      option('force', 'Also overwrite the later changes')}
    ${(options.partial || p.refusal) && option('partial', 'Skip the keys that cannot be restored')}`;
  const keys = scope.name ? html`${scope.prefix ? 'the keys in' : 'the key'} <code>${show(scope.name)}</code>` : 'the changed keys';
  const equivalent = {
    concord: concord('undo', revision ? [String(revision)] : [], { ...selectionOf(scope), rev, ...options, message }),
    curl: curl('POST', 'history/undo', { json, message }),
  };
  return html`
    <${Confirm} title=${revision ? `Undo revision ${revision}` : `Restore revision ${rev}`}
      verb=${effectOf(plan).verb} danger=${effectOf(plan).danger} wide
      disabled=${!plan?.keys || Boolean(plan.refusal)} ...${{ run, onClose, equivalent }}>
      <p>This returns ${keys} to the state <strong>${revision ? `before revision ${revision}` : `after revision ${rev}`}</strong>.
        You can undo it again.</p>
      <${LoadedHistory} query=${query}>${preview}<//>${messageField}
    <//>`;
}
