import { html, useLayoutEffect, useRef, useState } from '../../lib/preact.js';
import { statusOf } from '../../core/api.js';
import { show, toBytes, toText } from '../../core/bytes.js';
import { useAction } from '../../core/query.js';
import { keyScope, mayChange } from '../../core/rights.js';
import { go, link } from '../../core/route.js';
import { useStore } from '../../core/store.js';
import { durationProblem } from '../../core/times.js';
import { Code } from '../../editor/lazy.js';
import { formatOf } from '../../editor/syntax.js';
import { Field } from '../../parts/dialog.js';
import { NameWarning } from '../../parts/names.js';
import { Notice, Problem, toast } from '../../parts/notices.js';
import { useMessage } from '../history/message.js';
import { changeKey, readEntry } from './data.js';
import { drafts, setDraft } from './drafts.js';
import { IndentButton, useProblem, Validity } from './editparts.js';
import { keysLink } from './links.js';
import { useSchemas } from './schemas.js';

/**
 * Reports whether a key is as the form would create it, as after a response that was lost.
 * @param {Bytes} key @param {string} text @param {string} ttl
 */
async function exists(key, text, ttl) {
  const entry = await readEntry(key);
  return entry?.value === toBytes(text) && Boolean(entry.item.ttl_ms) === (ttl.trim() !== '');
}

/**
 * Moves from a field to the value, where Enter would otherwise create the key.
 * @param {KeyboardEvent} event
 */
function enterEditor(event) {
  if (event.key !== 'Enter' || event.isComposing) return;
  event.preventDefault();
  const editor = /** @type {HTMLInputElement} */ (event.target).form?.querySelector('.code')?.shadowRoot;
  /** @type {HTMLElement | null | undefined} */ (editor?.querySelector('.cm-content'))?.focus();
}

/** @param {{prefix: Bytes}} props */
export function NewKey({ prefix }) {
  const draft = useStore(drafts).get('') ?? { base: null, text: '' };
  const { text, ttl = '', name = toText(prefix) ?? '' } = draft;
  const key = toBytes(name);
  const [chosen, setFormat] = useState(/** @type {Format | undefined} */ (undefined));
  const format = chosen ?? formatOf(key, text);
  const problem = useProblem(format, text);
  const action = useAction(`Create ${show(key)}`);
  const form = useRef(/** @type {HTMLFormElement | null} */ (null));
  useLayoutEffect(() => {
    form.current?.querySelector('input')?.focus();
    return () => void (drafts.value.get('')?.text === '' && setDraft('', undefined));
  }, []);
  const { message, messageField } = useMessage(draft.message, (typed) => setDraft('', { ...draft, message: typed }));
  async function create() {
    let done = `Created ${show(key)}`;
    try {
      await changeKey('PUT', key, null, { body: text, lifetime: { ttl: toBytes(ttl.trim()) || undefined }, message });
    } catch (error) {
      if (statusOf(error) !== 412) throw error;
      if (!await exists(key, text, ttl)) throw new Error(`the key ${show(key)} already exists; choose another name`, { cause: error });
      done = `${show(key)} already exists with this value`;
    }
    if (drafts.value.get('')?.text === text) setDraft('', undefined);
    toast(done);
    if (form.current) go(link('keys', { key })); // unless the user has moved on
  }
  const onText = (/** @type {string} */ value) => setDraft('', { ...draft, name, text: value });
  const forbidden = key !== '' && !mayChange(keyScope(key));
  const schema = useSchemas(() => (text && !forbidden ? [{ key, value: toBytes(text) }] : []), [key, text], 400);
  return html`
    <form class="editor" ref=${form} onSubmit=${(/** @type {Event} */ event) => { event.preventDefault(); action.run(create); }}>
      <header class="detail-head"><h2>New key</h2></header>
      <div class="new-key" onKeyDown=${enterEditor}>
        <${Field} label="Name" hint="slashes make folders" class="mono" required placeholder="app/config.json" value=${name}
          onValue=${(/** @type {string} */ value) => setDraft('', { ...draft, name: value })} />
        <${Field} label="Delete after" hint="TTL" placeholder="never, or 30m" value=${ttl} problem=${durationProblem(ttl)}
          onValue=${(/** @type {string} */ value) => setDraft('', { ...draft, ttl: value })} />
        ${messageField}
      </div>
      ${forbidden && html`<${Notice} tone="warn">You may not change a key with this name.<//>`}
      <${NameWarning} name=${name} />
      ${schema.notice}
      <${Problem} error=${action.error} />
      <${Code} key="code" label="Value of the new key" ...${{ text, format, problem, onText }} />
      <div class="code-bar">
        <${Validity} ...${{ format, problem, text }} onFormat=${setFormat} />
        <${IndentButton} ...${{ format, text, onText }} />
        ${text !== '' && html`<button type="button" onClick=${() => setDraft('', { ...draft, text: '' })}>Clear</button>`}
        <a class="button" href=${keysLink({ prefix: prefix || undefined })}>Close</a>
        <button class=${problem ? 'danger' : 'primary'} disabled=${forbidden} aria-busy=${action.busy}>
          ${problem ? 'Create anyway' : 'Create key'}
        </button>
      </div>
    </form>`;
}
