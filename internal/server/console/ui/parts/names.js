import { html } from '../lib/preact.js';
import { showText } from '../core/bytes.js';
import { Notice } from './notices.js';

/**
 * Warns about a typed name that almost certainly means something else.
 * @param {{name: string, prefix?: boolean}} props
 */
export function NameWarning({ name, prefix }) {
  const warning = (/** @type {Children} */ text) => html`<${Notice} tone="warn">${text}<//>`;
  const noun = prefix ? 'prefix' : 'name';
  if (prefix && name.includes('*')) {
    const [start] = name.split('*');
    return warning(html`A prefix has no wildcards: * matches only a literal star. ${start && html`Did you mean <code>${start}</code>?`}`);
  }
  if (name !== name.trim()) return warning(`The ${noun} starts or ends with a space.`);
  return showText(name) !== name && warning(html`The ${noun} has characters that are easy to mistake: <code>${showText(name)}</code>`);
}
