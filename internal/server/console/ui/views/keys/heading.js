import { html } from '../../lib/preact.js';
import { show, toText } from '../../core/bytes.js';
import { may, prefixScope } from '../../core/rights.js';
import { CopyButton } from '../../parts/copy.js';
import { Icon } from '../../parts/icon.js';
import { keysLink } from './links.js';

/**
 * The name of a key or prefix, with links to the folders above it.
 * @param {{name: Bytes, children: Children}} props
 */
export function Heading({ name, children }) {
  let prefix = '';
  const parts = (name.match(/[^/]*\/|[^/]+/g) ?? []).map((part) => {
    prefix += part;
    return prefix !== name && may('read', prefixScope(prefix)) ? html`<a href=${keysLink({ prefix })}>${show(part)}</a>` : show(part);
  });
  const text = toText(name);
  return html`
    <header class="detail-head">
      ${name && html`<a class="icon-button" href=${keysLink({})} aria-label="All keys" title="All keys"><${Icon} name="back" /></a>`}
      <h2 class=${name ? 'path' : ''}>${name ? parts : 'All keys'}</h2>
      ${text && html`<${CopyButton} text=${text} label="Copy the name" />`}
      <div class="actions">${children}</div>
    </header>`;
}
