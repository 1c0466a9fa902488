import { html } from '../lib/preact.js';
import { call, get, statusOf } from '../core/api.js';
import { show, toBytes } from '../core/bytes.js';
import { concord, curl, sequence } from '../core/commands.js';
import { count } from '../core/format.js';
import { useLive, useStream } from '../core/live.js';
import { useQuery } from '../core/query.js';
import { keyScope, mayChange, readablePrefixes, readsEverything } from '../core/rights.js';
import { looksSecret } from '../core/secrets.js';
import { status } from '../core/session.js';
import { useStore } from '../core/store.js';
import { Commands } from '../parts/copy.js';
import { Confirm, useDialog } from '../parts/dialog.js';
import { Filter, FilteredTable, InternalSwitch, passesFilter, showsInternal } from '../parts/filter.js';
import { Page } from '../parts/layout.js';
import { Empty, Loaded, Since, State, toast } from '../parts/notices.js';
import { useMessage } from './history/message.js';

/**
 * The listed waiting clients per lock. All idle workers of a queue wait for one lock, and would
 * fill the list.
 */
const maxWaiting = 3;

/**
 * The lock NAME has its keys below NAME/, so a permission for app/ includes the lock app.
 * @param {Scope} scope
 */
const namePrefix = ({ name }) => name.replace(/\/$/, '') || undefined;

/** @param {AbortSignal} signal @returns {Promise<LockClient[]>} */
async function loadLocks(signal) {
  const lists = await Promise.all(readablePrefixes().map((scope) => get('locks', { prefix: namePrefix(scope) }, signal)));
  return lists.flatMap((list) => list.locks);
}

/** @param {LockClient} client */
function describe({ host, address, process, pid, info, value }) {
  const name = (typeof info?.program === 'string' && info.program.slice(0, 200)) || process;
  const program = name && `${name}${pid ? ` (${pid})` : ''}`;
  return [value?.slice(0, 200), host ?? address, program].filter(Boolean)
    .map((text) => (looksSecret('', text) ? '(hidden)' : text)).join(' · ') || 'Unnamed client';
}

/**
 * Deletes the key of the holder that the user has seen, never that of its successor.
 * @param {{client: LockClient, done: () => void, onClose: () => void}} props
 */
function BreakLock({ client, done, onClose }) {
  const { message, messageField } = useMessage();
  const json = { if: [{ key: client.key, create_revision: client.token }], then: [{ delete: client.key }] };
  async function run() {
    try {
      await call('POST', 'txn', { json, message });
    } catch (error) {
      throw statusOf(error) === 412 ? new Error('this client has already released the lock; nothing was done') : error;
    }
    toast(`Broke the lock ${client.name}`);
    done();
  }
  // 'lock break' would also end the other holders of a shared lock.
  const [command, name] = client.mode === 'exclusive' ? ['lock break', client.name] : ['del', client.key];
  const equivalent = { concord: concord(command, [toBytes(name)], { message }), curl: curl('POST', 'txn', { json, message }) };
  return html`
    <${Confirm} title="Break the lock ${show(toBytes(client.name))}" verb="Break lock" danger ...${{ run, onClose, equivalent }}>
      <p><strong>${describe(client)}</strong> loses the lock, and the next client acquires it.</p>
      <p>Do this only if the holder does not respond: its program can continue for a moment.</p>
      ${messageField}
    <//>`;
}

const NoLocks = () => html`
  <${Empty} icon="locks" title="No client holds a lock">
    <p>Run a program under a lock, in two terminals. The holder and the waiting client then appear here.</p>
    <${Commands} concord="${concord('lock', [`${readablePrefixes()[0]?.name ?? ''}deploy`])} -- sleep 60" />
  <//>`;

export function View() {
  const query = useQuery(loadLocks, [], { costly: true });
  const [dialog, open] = useDialog();
  useStore(status); // advances the ages
  useStream(readablePrefixes());
  useLive(query, (key) => /\/-?[\da-f]{1,20}$/.test(key) || Boolean(query.data?.some((client) => toBytes(client.key) === key)));
  /** @param {LockClient[]} all */
  function list(all) {
    if (all.length === 0) return html`<${NoLocks} />`;
    const matching = all.filter((client) => passesFilter(client.name, describe(client), client.held ? 'holds' : 'waits', client.mode));
    const rows = matching.filter((client, i) =>
      showsInternal() || client.held || matching[i - maxWaiting]?.name !== client.name || matching[i - maxWaiting].held);
    const hidden = matching.length - rows.length;
    const first = new Set(rows.filter((client, i) => client.name !== rows[i - 1]?.name));
    /** @type {import('../parts/layout.js').Column<LockClient>[]} */
    const columns = [
      { name: 'Lock', kind: 'mono', cell: (c) => html`<span class=${first.has(c) ? 'strong' : 'muted'}>${show(toBytes(c.name))}</span>` },
      { name: 'State', cell: (c) => html`<${State} tone=${c.held ? 'good' : 'plain'}>${c.held ? 'Holds' : 'Waits'}<//>` },
      { name: 'Client', cell: describe },
      { name: 'Mode', cell: (c) => (c.slots ? count(c.slots, 'slot') : c.mode) },
      { name: 'Requested', cell: (c) => (c.started ? html`<${Since} time=${c.started} />` : '–') },
      { name: 'Fencing token', kind: 'number', cell: (c) => c.token },
      {
        name: '',
        cell: (client) => client.held && mayChange(keyScope(toBytes(client.key))) && html`
          <button class="small risky" aria-label="Break ${client.name}" onClick=${() => open(BreakLock, { client, done: query.reload })}>
            Break
          </button>`,
      },
    ];
    return html`
      <div class="card">
        <${FilteredTable} noun="client" total=${all.length - hidden} ...${{ columns, rows }}
          id=${(/** @type {LockClient} */ c) => c.key} />
        ${(hidden > 0 || showsInternal()) && html`
          <p class="card-foot">
            <span class="grow">${hidden > 0 && `Hidden: ${count(hidden, 'more waiting client')}.`}</span>
            <${InternalSwitch} label="All waiting clients" />
          </p>`}
      </div>`;
  }
  const equivalent = sequence(readablePrefixes().map(namePrefix).map((prefix) =>
    ({ concord: concord('lock ls', prefix ? [prefix] : []), curl: curl('GET', 'locks', { params: { prefix } }) })));
  return html`
    <${Page} title="Locks" partial=${!readsEverything()} actions=${html`<${Filter} label="Filter locks" />`} equivalent=${equivalent}>
      <${Loaded} query=${query}>${list}<//>${dialog}
    <//>`;
}
