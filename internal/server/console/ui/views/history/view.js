import { html } from '../../lib/preact.js';
import { toBytes } from '../../core/bytes.js';
import { concord, curl, sequence } from '../../core/commands.js';
import { useStream } from '../../core/live.js';
import { contains, may, prefixScope, readableScopes } from '../../core/rights.js';
import { go, link } from '../../core/route.js';
import { endOfSecond } from '../../core/times.js';
import { useDialog } from '../../parts/dialog.js';
import { InternalSwitch, showsInternal } from '../../parts/filter.js';
import { Icon } from '../../parts/icon.js';
import { Page, Tabs } from '../../parts/layout.js';
import { Empty } from '../../parts/notices.js';
import { ChooseTime } from './choosetime.js';
import { Comparison, diffParams } from './compare.js';
import { Deleted } from './deleted.js';
import { Feed } from './feed.js';
import { FilterForm, periodOf } from './filters.js';

/** @typedef {{params: Record<string, Bytes | undefined>}} Props */

/**
 * Returns the parts of a prefix that the caller may read. If there is none, the member explains the
 * denial.
 * @param {Scope} scope
 */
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
  const { prefix, author, tab = 'changes' } = params;
  const at = /^\d{4}-/.test(params.at ?? '') && !isNaN(Date.parse(params.at ?? '')) ? params.at : undefined;
  const scope = prefixScope(prefix ?? '');
  const [dialog, open] = useDialog();
  useStream(may('read', scope) ? [scope] : readableScopes());
  const { since, until } = periodOf(params);
  const selection = { author, since: since.param && toBytes(since.param), until: until.param && toBytes(until.param) };
  const filter = {
    ...selection, until: endOfSecond(selection.until), 'hide-routine': !showsInternal() && !params.all, 'only-deletions': tab === 'deleted',
  };
  const tabs = [['changes', 'Changes'], ['deleted', 'Deleted keys'], ['compare', 'Compare']]
    .map(([id, name]) => ({ name, href: link('history', { ...params, tab: id !== 'changes' && id }), current: id === tab }));
  const choose = async (/** @type {string} */ time) => go(link('history', { ...params, at: time }));
  const timeButton = html`
    <button onClick=${() => open(ChooseTime, { title: 'Compare with a past time', verb: 'Compare', choose })}>
      <${Icon} name="history" />Choose a time
    </button>`;
  const compared = readableParts(scope);
  const content = () => {
    if (tab !== 'compare' && (since.problem || until.problem)) return null;
    if (tab !== 'compare') return html`<${tab === 'deleted' ? Deleted : Feed} key=${prefix} scope=${scope} filter=${filter} />`;
    const cards = compared.map((part) => html`<${Comparison} key=${part.name} scope=${part} at=${at} />`);
    if (at) return html`<div class="stack">${cards}</div>`;
    return html`<${Empty} icon="history" title="What has changed since then?">
      <p>Compare the current keys with a past time.</p>${timeButton}<//>`;
  };
  const equivalent = tab === 'compare'
    ? sequence(compared.map((part) => diffCommands(part, at ?? '1h')))
    : { concord: concord('history', [], { prefix, ...selection, all: showsInternal() }),
      curl: curl('GET', 'history', { params: { prefix, ...filter } }) };
  return html`
    <${Page} title="History" partial=${!may('read', scope)} equivalent=${equivalent}>
      <div class="tab-bar">
        <${Tabs} label="History" tabs=${tabs} />
        <div class="actions">
          ${!params.all && html`<${InternalSwitch} label="Routine changes" />`}${tab === 'compare' && at && timeButton}
        </div>
      </div>
      <${FilterForm} params=${params} onlyPrefix=${tab === 'compare'} />
      ${content()}${dialog}
    <//>`;
}
