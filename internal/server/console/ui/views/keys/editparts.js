// The parts that the editors for existing and for new keys share.

import { html, useEffect, useMemo, useState } from '../../lib/preact.js';
import { concord, curl } from '../../core/commands.js';
import { spread } from '../../editor/oneline.js';
import { check } from '../../editor/syntax.js';
import { valueOf } from '../../parts/dialog.js';
import { State } from '../../parts/notices.js';
import { conditionOf, lifetimeOf } from './data.js';

/** @typedef {import('../../editor/syntax.js').SyntaxProblem} SyntaxProblem */

export const formatNames = { text: 'Text', json: 'JSON', yaml: 'YAML' };

/** Checks text after a short pause in typing. @param {Format} format @param {string} text */
export function useProblem(format, text) {
  const [problem, setProblem] = useState(/** @type {SyntaxProblem | undefined} */ (undefined));
  useEffect(() => {
    let current = true;
    const timer = setTimeout(async () => {
      const found = await check(format, text).catch((error) => ({ message: `the check has failed: ${error.message}`, at: -1 }));
      if (current) setProblem(found);
    }, 150);
    return () => {
      current = false;
      clearTimeout(timer);
    };
  }, [format, text]);
  return problem;
}

/** @param {SyntaxProblem} problem @param {string} text */
export const describe = ({ message, at }, text) => (at < 0 ? message : `Line ${text.slice(0, at).split('\n').length}: ${message}`);

/**
 * @param {{format: Format, onFormat: (format: string) => void, problem: SyntaxProblem | undefined,
 *   text: string}} props
 */
export const Validity = ({ format, onFormat, problem, text }) => html`
  <select aria-label="Format" value=${format} onChange=${(/** @type {Event} */ event) => onFormat(valueOf(event))}>
    ${Object.entries(formatNames).map(([value, name]) => html`<option value=${value}>${name}</option>`)}
  </select>
  <span class="grow validity" role="status">
    ${format !== 'text' && html`
      <${State} tone=${problem ? 'bad' : 'good'}>${problem ? describe(problem, text) : `Valid ${formatNames[format]}`}<//>`}
  </span>`;

/** @param {{format: Format, text: string, onText: (text: string) => void}} props */
export function IndentButton({ format, text, onText }) {
  const indented = useMemo(() => format === 'json' && spread(text), [format, text]);
  return indented && html`<button type="button" onClick=${() => onText(indented)}>Indent</button>`;
}

/**
 * Returns commands that write a file. They never contain the value, which can be secret.
 * @param {Bytes} key @param {Entry | null} base @param {{ttl?: Bytes, message?: Bytes}} options
 */
export function putCommands(key, base, { ttl, message }) {
  const lifetime = { ...lifetimeOf(base), ...(ttl && { ttl }) };
  const line = concord('put', [key], { 'if-rev': base?.item.mod_revision, 'if-absent': !base, ...lifetime, message });
  return {
    concord: line && `${line} < value`,
    curl: curl('PUT', 'keys', { params: { key, ...lifetime }, header: conditionOf(base).join(': '), file: 'value', message }),
  };
}
