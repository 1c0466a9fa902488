// Tells what a terminal needs before the commands of the console work in it.

import { html } from '../lib/preact.js';
import { profileName } from '../core/commands.js';
import { byCertificate, certificate, self } from '../core/session.js';
import { Command } from './copy.js';
import { Dialog, useDialog } from './dialog.js';

/** Returns texts, each with its command. @returns {[string, string][]} */
function steps() {
  if (profileName()) {
    return [
      ['Create a login code on a member, or ask an administrator for one.', 'sudo concord token create --name alice --role root --login'],
      ['Paste the code into this command. It saves the token and the CA certificate as a profile.', 'concord login'],
    ];
  }
  /** @type {[string, string][]} */
  const all = [];
  if (certificate.value) {
    all.push(['Name your certificate.', 'export CONCORD_CLIENT_TLS_CERT=$PWD/alice.pem CONCORD_CLIENT_TLS_KEY=$PWD/alice.key']);
  }
  if (self.value?.auth_enabled && !byCertificate()) {
    all.push(['Put an access token into a variable.', 'export CONCORD_TOKEN=$(cat alice.token)']);
  }
  if (location.protocol === 'https:') {
    all.push([
      'If your system does not trust the certificate of the member, name its authority.',
      'export CONCORD_CLIENT_TLS_CA=$PWD/ca.pem CURL_CA_BUNDLE=$PWD/ca.pem',
    ]);
  }
  return all;
}

/** @param {{onClose: () => void}} props */
const Steps = ({ onClose }) => html`
  <${Dialog} title="Set up a terminal" wide onClose=${onClose}>
    <div class="dialog-body stack">
      ${steps().map(([text, line]) => html`<p>${text}</p><div class="commands"><${Command} line=${line} /></div>`)}
    </div>
  <//>`;

export function TerminalSetup() {
  const [dialog, open] = useDialog();
  return steps().length > 0 && html`<button class="small" onClick=${() => open(Steps)}>Set up a terminal</button>${dialog}`;
}
