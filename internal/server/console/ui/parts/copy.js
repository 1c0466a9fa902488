// Text that the user can copy.

import { html, useState } from '../lib/preact.js';
import { Icon } from './icon.js';

/** @param {string} text */
async function copy(text) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  // A page without TLS has no Clipboard API.
  document.addEventListener('copy', (event) => {
    event.clipboardData?.setData('text/plain', text);
    event.preventDefault();
  }, { once: true });
  document.execCommand('copy');
}

/** @param {{text: string, label: string}} props */
export function CopyButton({ text, label }) {
  const [copied, setCopied] = useState(false);
  async function onClick() {
    await copy(text);
    setCopied(true);
    setTimeout(() => setCopied(false), 1500);
  }
  return html`
    <button type="button" class="icon-button" aria-label=${copied ? 'Copied' : label} title=${label} onClick=${onClick}>
      <${Icon} name=${copied ? 'check' : 'copy'} />
    </button>`;
}

/** @param {{line: string | undefined, label?: string}} props */
export const Command = ({ line, label = 'Copy the command' }) => line && html`
  <div class="command">
    <code title=${line}>${line}</code><${CopyButton} text=${line} label=${label} />
  </div>`;

/**
 * Offers the same operation for a terminal, folded until a person asks for it.
 * @param {Equivalent & {children?: Children, [attribute: string]: unknown}} props
 */
export const Commands = ({ concord, curl, children, ...attributes }) => (concord || curl || children) && html`
  <details class="shell" ...${attributes}>
    <summary>Shell commands</summary>
    <div class="commands">
      <${Command} line=${concord} label="Copy the concord command" /><${Command} line=${curl} label="Copy the curl command" />
      ${children}
    </div>
  </details>`;
