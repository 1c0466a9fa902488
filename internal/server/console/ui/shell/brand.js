import { html } from '../lib/preact.js';
import { useClusterName } from '../core/session.js';

/** The logo with the name of the cluster. @param {{caption: string}} props */
export function Brand({ caption }) {
  const name = useClusterName();
  return html`
    <img src="icon.svg" alt="" width="28" height="28" />
    <span class="grow"><span class="brand-caption">${caption}</span> <span class="brand-name" title=${name}>${name}</span></span>`;
}
