// Roles and permissions in words.

import { html } from '../../lib/preact.js';
import { show, showText } from '../../core/bytes.js';
import { rangeOf, scopeOf } from '../../core/rights.js';
import { Badge } from '../../parts/notices.js';

export const accessWords = { read: 'read', write: 'write', readwrite: 'read, write' };

/** The roles that every cluster has. @type {Map<string, string>} */
export const predefinedRoles = new Map([
  ['root', 'Everything'],
  ['concord:cluster', 'Change members, settings and alarms'],
  ['concord:auth', 'Change users, roles and tokens'],
  ['concord:backup', 'Create backups'],
  ['concord:telemetry', 'Read profiles and the log level'],
]);

/** @param {Permission} permission */
function keysOf(permission) {
  const scope = scopeOf(permission);
  if (scope?.name === '') return 'all keys';
  const star = scope?.name.includes('*') && html` <${Badge} tone="warn">* is not a wildcard<//>`;
  if (scope) return html`${scope.prefix ? 'prefix' : 'key'} <code>${show(scope.name)}</code>${star}`;
  const { key, end } = rangeOf(permission);
  return html`from <code>${show(key)}</code>${end !== '\0' && html` to <code>${show(end)}</code>`}`;
}

/** @param {{permissions: Permission[]}} props */
export const Permissions = ({ permissions }) => permissions.map((permission) => html`
  <p class="grant"><${Badge} tone="info">${accessWords[permission.access]}<//> ${keysOf(permission)}</p>`);

/** @param {{roles: string[]}} props */
export const Roles = ({ roles }) => html`
  <div class="badges">${roles.map((role) => html`<${Badge} tone=${role === 'root' ? 'warn' : 'plain'}>${showText(role)}<//>`)}</div>`;
