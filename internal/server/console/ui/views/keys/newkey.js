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
import { changeKey } from './data.js';
import { drafts, setDraft } from './drafts.js';
import { IndentButton, useProblem, Validity } from './editparts.js';
import { keysLink } from './links.js';
import { useSchemas } from './schemas.js';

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
  async function create() {
    try {
      await changeKey('PUT', key, null, { body: text, ttl: toBytes(ttl.trim()) });
    } catch (error) {
      throw statusOf(error) === 412 ? new Error(`the key ${show(key)} already exists; choose another name`) : error;
    }
    if (drafts.value.get('')?.text === text) setDraft('', undefined);
    toast(`Created ${show(key)}`);
    if (form.current) go(link('keys', { key })); // unless the user has moved on
  }
  const onText = (/** @type {string} */ value) => setDraft('', { ...draft, name, text: value });
  const forbidden = key !== '' && !mayChange(keyScope(key));
  const schema = useSchemas(() => (text && !forbidden ? [{ key, value: toBytes(text) }] : []), [key, text], 400);
  return html`
    <form class="editor" ref=${form} onSubmit=${(/** @type {Event} */ event) => { event.preventDefault(); action.run(create); }}>
      <header class="detail-head"><h2>New key</h2></header>
      <div class="new-key">
        <${Field} label="Name" hint="slashes make folders" class="mono" required placeholder="app/config.json" value=${name}
          onValue=${(/** @type {string} */ value) => setDraft('', { ...draft, name: value })} />
        <${Field} label="Delete after" hint="TTL" placeholder="never, or 30m" value=${ttl} problem=${durationProblem(ttl)}
          onValue=${(/** @type {string} */ value) => setDraft('', { ...draft, ttl: value })} />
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
