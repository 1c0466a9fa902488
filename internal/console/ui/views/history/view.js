import { html, useLayoutEffect, useState } from '../../lib/preact.js';
import { toBytes, toText } from '../../core/bytes.js';
import { concord, curl, sequence } from '../../core/commands.js';
import { useStream } from '../../core/live.js';
import { contains, may, prefixScope, readableScopes } from '../../core/rights.js';
import { go, link } from '../../core/route.js';
import { useDialog, valueOf } from '../../parts/dialog.js';
import { Icon } from '../../parts/icon.js';
import { Page, Tabs } from '../../parts/layout.js';
import { Empty } from '../../parts/notices.js';
import { ChooseTime } from './choosetime.js';
import { Comparison, diffParams } from './compare.js';
import { Deleted, Feed } from './feed.js';

/** @typedef {{params: Record<string, Bytes | undefined>}} Props */

/** @param {Props} props */
function PrefixForm({ params }) {
  const [text, setText] = useState('');
  useLayoutEffect(() => setText(toText(params.prefix ?? '') ?? ''), [params.prefix]);
  const apply = (/** @type {string} */ prefix) => go(link('history', { ...params, prefix: toBytes(prefix) || undefined }));
  /** @param {Event} event */
  function onInput(event) {
    setText(valueOf(event));
    if (valueOf(event) === '') apply('');
  }
  return html`
    <form role="search" onSubmit=${(/** @type {Event} */ event) => { event.preventDefault(); apply(text); }}>
      <label class="search"><${Icon} name="search" />
        <input type="search" aria-label="Prefix" placeholder="Prefix, such as app/" value=${text} onInput=${onInput} spellcheck=${false} />
      </label>
    </form>`;
}

/** Returns the parts of a prefix that the caller may read. If there is none, the member explains the denial. @param {Scope} scope */
function readableParts(scope) {
  const parts = may('read', scope) ? [] : readableScopes().filter((own) => contains(scope, own.name));
  return parts.length > 0 ? parts : [scope];
}

/** @param {Scope} scope @param {string} at @returns {Equivalent} */
const diffCommands = (scope, at) => ({
  concord: scope.prefix ? concord('diff', [], { prefix: scope.name, at }) : concord('diff', [scope.name], { at }),
  curl: curl('GET', 'history/diff', { params: diffParams(scope, at) }),
});

/** @param {Props} props */
export function View({ params }) {
  const { prefix, tab = 'changes', busy } = params;
  const at = isNaN(Date.parse(params.at ?? '')) ? undefined : params.at;
  const scope = prefixScope(prefix ?? '');
  const [dialog, open] = useDialog();
  useStream(may('read', scope) ? [scope] : readableScopes());
  const filter = { series: busy === undefined ? 'main' : 'main,busy' };
  const tabs = [['changes', 'Changes'], ['deleted', 'Deleted keys'], ['compare', 'Compare']]
    .map(([id, name]) => ({ name, href: link('history', { prefix, tab: id !== 'changes' && id }), current: id === tab }));
  const choose = async (/** @type {string} */ time) => go(link('history', { prefix, tab, at: time }));
  const timeButton = html`
    <button onClick=${() => open(ChooseTime, { title: 'Compare with a past time', verb: 'Compare', choose })}>
      <${Icon} name="history" />Choose a time
    </button>`;
  const compared = readableParts(scope);
  const content = () => {
    if (tab !== 'compare') return html`<${tab === 'deleted' ? Deleted : Feed} key=${prefix} scope=${scope} filter=${filter} />`;
    const cards = compared.map((part) => html`<${Comparison} key=${part.name} scope=${part} at=${at} />`);
    if (at) return html`<div class="stack">${cards}</div>`;
    return html`<${Empty} icon="history" title="What has changed since then?">
      <p>Compare the current keys with a past time.</p>${timeButton}<//>`;
  };
  const equivalent = tab === 'compare'
    ? sequence(compared.map((part) => diffCommands(part, at ?? '1h')))
    : { concord: concord('history', [], { prefix, all: busy !== undefined }),
      curl: curl('GET', 'history', { params: { prefix, ...filter } }) };
  return html`
    <${Page} title="History" actions=${html`<${PrefixForm} params=${params} />`} equivalent=${equivalent}>
      <div class="tab-bar">
        <${Tabs} label="History" tabs=${tabs} />
        ${tab === 'compare' ? at && timeButton : html`
          <label class="check">
            <input type="checkbox" checked=${busy !== undefined}
              onChange=${() => go(link('history', { ...params, busy: busy === undefined }))} />
            Locks and heartbeats
          </label>`}
      </div>
      ${content()}${dialog}
    <//>`;
}
