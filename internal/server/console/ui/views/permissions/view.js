import { html } from '../../lib/preact.js';
import { get } from '../../core/api.js';
import { showText } from '../../core/bytes.js';
import { concord, curl } from '../../core/commands.js';
import { useQuery } from '../../core/query.js';
import { managesAuth } from '../../core/rights.js';
import { link } from '../../core/route.js';
import { self } from '../../core/session.js';
import { Command, Commands } from '../../parts/copy.js';
import { Filter, FilteredTable, passesFilter } from '../../parts/filter.js';
import { Card, Page, Tabs } from '../../parts/layout.js';
import { Empty, Loaded, Notice } from '../../parts/notices.js';
import { Permissions, predefinedRoles, Roles } from './grants.js';
import { Tokens } from './tokens.js';

/** @param {{name: string}} row */
const nameOf = (row) => showText(row.name);

function Users() {
  const query = useQuery(async (signal) => (await get('auth/users', {}, signal)).users, [], { every: 3000 });
  /** @type {import('../../parts/layout.js').Column<User>[]} */
  const columns = [
    { name: 'User', kind: 'strong', cell: nameOf },
    { name: 'Roles', cell: (user) => html`<${Roles} roles=${user.roles} />` },
    { name: 'Login', cell: (user) => (user.no_password ? 'Certificate' : 'Password or certificate') },
  ];
  /** @param {User[]} users */
  const list = (users) => (users.length > 0 ? html`
    <div class="card">
      <${FilteredTable} noun="user" total=${users.length} columns=${columns}
        rows=${users.filter((u) => passesFilter(u.name, ...u.roles))} id=${nameOf} />
    </div>` : html`
    <${Empty} icon="permissions" title="No users">
      <p>People log in as users, and receive their permissions through roles.</p><${Commands} concord=${concord('user add', ['alice'])} />
    <//>`);
  return html`<${Loaded} query=${query}>${list}<//>`;
}

function RoleList() {
  const query = useQuery(async (signal) => (await get('auth/roles', {}, signal)).roles, [], { every: 3000 });
  /** @type {import('../../parts/layout.js').Column<Role>[]} */
  const columns = [
    { name: 'Role', kind: 'strong', cell: nameOf },
    {
      name: 'Permits',
      cell: (role) => html`<div>${predefinedRoles.get(role.name)}<${Permissions} permissions=${role.permissions} /></div>`,
    },
  ];
  /** @param {Role[]} roles */
  const list = (roles) => (roles.length > 0 ? html`
    <div class="card">
      <${FilteredTable} noun="role" total=${roles.length} columns=${columns}
        rows=${roles.filter((role) => passesFilter(role.name, ...role.permissions.map(({ key }) => key)))} id=${nameOf} />
    </div>` : html`
    <${Empty} icon="permissions" title="No roles">
      <p>A role is a named set of permissions for keys.</p><${Commands} concord=${concord('role add', ['app'])} />
    <//>`);
  return html`<${Loaded} query=${query}>${list}<//>`;
}

function OwnAccess() {
  const { name, roles = [], permissions = [] } = self.value ?? {};
  return html`
    <${Card} title=${name}>
      <div class="card-body stack">
        <${Roles} roles=${roles} />
        ${roles.map((role) => predefinedRoles.has(role) && html`
          <p>The role ${role} permits: ${predefinedRoles.get(role)?.toLowerCase()}.</p>`)}
        <div><${Permissions} permissions=${permissions} /></div>
        ${roles.length + permissions.length === 0 && html`<p>You can see the cluster status. Ask an administrator for access to keys.</p>`}
      </div>
    <//>`;
}

const AuthOff = () => html`
  <${Notice} tone="warn">
    <p><strong>Authentication is off.</strong> Every client may do everything, whatever this page lists. To turn it on:</p>
    <${Commands}>
      <${Command} line=${concord('user add', ['root'])} />
      <${Command} line=${concord('user grant', ['root', 'root'])} />
      <${Command} line=${concord('auth enable')} />
    <//>
  <//>`;

const allTabs = [
  { tab: 'tokens', name: 'Tokens', Content: Tokens, command: 'token ls' },
  { tab: 'users', name: 'Users', Content: Users, command: 'user ls' },
  { tab: 'roles', name: 'Roles', Content: RoleList, command: 'role ls' },
  { tab: 'self', name: 'Your access', Content: OwnAccess, command: 'auth status' },
];

/** @param {{params: Record<string, Bytes | undefined>}} props */
export function View({ params }) {
  const enabled = self.value?.auth_enabled;
  const tabs = allTabs.filter(({ tab }) => (tab === 'self' ? enabled : managesAuth()));
  const { tab, Content, command } = tabs.find((entry) => entry.tab === params.tab) ?? tabs[0];
  const links = tabs.map((entry) => ({ name: entry.name, href: link('permissions', { tab: entry.tab }), current: entry.tab === tab }));
  return html`
    <${Page} title="Permissions" actions=${tab !== 'self' && html`<${Filter} label="Filter ${tab}" />`}
      equivalent=${{ concord: concord(command), curl: curl('GET', `auth/${tab}`) }}>
      ${!enabled && html`<${AuthOff} />`}
      <${Tabs} label="Permissions" tabs=${links} />
      <${Content} />
    <//>`;
}
