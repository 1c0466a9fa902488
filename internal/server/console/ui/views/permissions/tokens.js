// The list of access tokens, their creation and their revocation.

import { html, useLayoutEffect, useState } from '../../lib/preact.js';
import { call, get } from '../../core/api.js';
import { showText, toBytes } from '../../core/bytes.js';
import { concord, curl } from '../../core/commands.js';
import { ago, duration, hourFrom } from '../../core/format.js';
import { useQuery } from '../../core/query.js';
import { isRoot } from '../../core/rights.js';
import { self } from '../../core/session.js';
import { Store, useStore } from '../../core/store.js';
import { CopyButton } from '../../parts/copy.js';
import { Confirm, Field, useDialog, valueOf } from '../../parts/dialog.js';
import { FilteredTable, passesFilter } from '../../parts/filter.js';
import { Icon } from '../../parts/icon.js';
import { Card } from '../../parts/layout.js';
import { NameWarning } from '../../parts/names.js';
import { Empty, Loaded, Notice, toast } from '../../parts/notices.js';
import { Permissions, predefinedRoles, Roles } from './grants.js';

/** @typedef {{token: Token, secret: string, listed?: boolean}} NewToken */

const lifetimes = [['1', '1 hour'], ['24', '1 day'], ['720', '30 days'], ['8760', '1 year'], ['0', 'Never']];
const accesses = [['read', 'Read'], ['write', 'Write'], ['readwrite', 'Read and write']];
const emptyForm = { name: '', prefix: '', access: 'read', role: '', hours: '720' };
/** The form keeps its text if the user closes the dialog. */
const form = new Store(emptyForm);

/**
 * @param {{label: string, name: keyof typeof emptyForm, options: string[][], disabled?: boolean}}
 *   props
 */
const Choice = ({ label, name, options, disabled }) => html`
  <label class="field"><span>${label}</span>
    <select value=${form.value[name]} disabled=${disabled}
      onChange=${(/** @type {Event} */ event) => form.set({ ...form.value, [name]: valueOf(event) })}>
      ${options.map(([value, text]) => html`<option value=${value}>${text}</option>`)}
    </select>
  </label>`;

/** @param {{done: (token: NewToken) => void, onClose: () => void}} props */
function CreateToken({ done, onClose }) {
  const { name, prefix, access, role, hours } = useStore(form);
  /** @type {Role[]} */
  const added = useQuery((signal) => get('auth/roles', {}, signal), []).data?.roles ?? [];
  const roles = [...new Set([...added.map((r) => r.name), ...predefinedRoles.keys()])].filter((r) => r !== 'root' || isRoot());
  const json = {
    name, roles: role ? [role] : undefined, permissions: prefix ? [{ access, prefix }] : undefined, ttl_ms: Number(hours) * 3_600_000,
  };
  async function run() {
    done(await call('POST', 'auth/tokens', { json }));
    form.set(emptyForm);
  }
  const flags = {
    name: toBytes(name) || undefined, role: toBytes(role) || undefined, ttl: hours !== '0' && `${hours}h`,
    ...(prefix && { prefix: toBytes(prefix), allow: access.replace('readwrite', 'all') }),
  };
  const equivalent = { concord: concord('token create', [], flags), curl: curl('POST', 'auth/tokens', { json }) };
  /** @param {keyof typeof emptyForm} key */
  const setter = (key) => (/** @type {string} */ value) => form.set({ ...form.value, [key]: value });
  return html`
    <${Confirm} title="Create an access token" verb="Create token" disabled=${!prefix && !role} ...${{ run, onClose, equivalent }}>
      <${Field} label="Name" value=${name} onValue=${setter('name')} required placeholder="web" />
      <p class="muted">Give the token a prefix of keys, a role, or both.</p>
      <div class="field-row">
        <${Field} label="Prefix" value=${prefix} onValue=${setter('prefix')} placeholder="app/" />
        <${Choice} label="Access" name="access" options=${accesses} disabled=${!prefix} />
        <${Choice} label="Role" name="role" options=${[['', 'None'], ...roles.map((r) => [r, r])]} />
        <${Choice} label="Expires after" name="hours" options=${lifetimes} />
      </div>
      <${NameWarning} name=${name} /><${NameWarning} name=${prefix} prefix />
      ${role && html`<${Notice} tone="info">The token has all permissions of the role. Prefix and access do not limit them.<//>`}
    <//>`;
}

/** @param {Token} token */
const labelOf = (token) => token.name || token.id;

/** @param {{token: Token, done: () => void, onClose: () => void}} props */
function RevokeToken({ token, done, onClose }) {
  async function run() {
    await call('DELETE', `auth/tokens/${token.id}`);
    toast(`Revoked the token ${labelOf(token)}`);
    done();
  }
  const equivalent = { concord: concord('token revoke', [token.id]), curl: curl('DELETE', `auth/tokens/${token.id}`) };
  return html`
    <${Confirm} title="Revoke the token ${labelOf(token)}" verb="Revoke token" danger ...${{ run, onClose, equivalent }}>
      <p>All members then reject the token and end its watches. This cannot be undone.</p>
      ${self.value?.name === `token:${labelOf(token)}` && html`<${Notice} tone="warn">You are logged in with this token.<//>`}
    <//>`;
}

export function Tokens() {
  const query = useQuery(async (signal) => (await get('auth/tokens', {}, signal)).tokens, [], { every: 3000 });
  const [fresh, setFresh] = useState(/** @type {NewToken | undefined} */ (undefined));
  const listed = Boolean(query.data?.some((/** @type {Token} */ token) => token.id === fresh?.token.id));
  useLayoutEffect(() => { // hides the secret after a revocation
    if (fresh && query.data && listed !== Boolean(fresh.listed)) setFresh(listed ? { ...fresh, listed } : undefined);
  });
  const secret = fresh?.secret;
  const [dialog, open] = useDialog();
  const created = (/** @type {NewToken} */ token) => {
    setFresh(token);
    query.reload();
  };
  const create = html`
    <button class="primary" onClick=${() => open(CreateToken, { done: created })}><${Icon} name="plus" />New token</button>`;
  /** @type {import('../../parts/layout.js').Column<Token>[]} */
  const columns = [
    {
      name: 'Token',
      cell: (t) => html`<strong title="ID ${t.id}">${showText(labelOf(t))}${t.limits?.suspended && ' (suspended)'}</strong>`,
    },
    { name: 'Permits', cell: (t) => html`<div><${Roles} roles=${t.roles} /><${Permissions} permissions=${t.permissions} /></div>` },
    { name: 'Created', cell: (t) => ago(t.age_ms) },
    { name: 'Expires', cell: (t) => (t.left_ms === null ? 'Never' : `in ${duration(t.left_ms)}`) },
    { name: 'Last use here', cell: (t) => (t.last_used ? hourFrom(new Date(t.last_used)) : '–') },
    {
      name: '',
      cell: (token) => (isRoot() || !token.roles.includes('root')) && html`
        <button class="small risky" aria-label="Revoke ${labelOf(token)}" onClick=${() => open(RevokeToken, { token, done: query.reload })}>
          Revoke
        </button>`,
    },
  ];
  /** @param {Token[]} all */
  function list(all) {
    if (all.length === 0) {
      return html`<${Empty} icon="permissions" title="No access tokens"><p>A token gives a program its own permissions.</p>${create}<//>`;
    }
    const rows = all.filter((token) => passesFilter(token.name, token.id, ...token.roles, ...token.permissions.map(({ key }) => key)));
    return html`
      <${Card} title="Access tokens" note=${all.length} actions=${create}>
        <${FilteredTable} noun="token" total=${all.length} ...${{ columns, rows }} id=${(/** @type {Token} */ token) => token.id} />
      <//>`;
  }
  return html`
    ${secret && html`
      <${Notice} tone="good" action=${html`<button class="small" onClick=${() => setFresh(undefined)}>Hide</button>`}>
        <p><strong>Copy the new token now.</strong> The cluster stores only its hash, and cannot show it again.</p>
        <p class="secret"><code>${secret}</code><${CopyButton} text=${secret} label="Copy the token" /></p>
      <//>`}
    <${Loaded} query=${query}>${list}<//>${dialog}`;
}
