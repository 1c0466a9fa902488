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

/** Shows the same operation for a terminal. @param {Equivalent} props */
export const Commands = ({ concord, curl }) => html`
  <div class="commands" role="group" aria-label="The same in a terminal">
    <${Command} line=${concord} label="Copy the concord command" /><${Command} line=${curl} label="Copy the curl command" />
  </div>`;
