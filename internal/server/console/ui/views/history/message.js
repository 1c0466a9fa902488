import { html, useState } from '../../lib/preact.js';
import { toBytes } from '../../core/bytes.js';
import { Field } from '../../parts/dialog.js';
import { useHistoryEnabled } from './data.js';

const maxMessage = 250;

/**
 * Returns the field for the message of a change, and the message for requests and commands. The
 * field is missing while the history is off.
 * @param {string} [initial]
 * @param {(text: string) => void} [onText] Lets the caller keep the text beyond its dialog.
 */
export function useMessage(initial = '', onText) {
  const [text, setText] = useState(initial);
  const recorded = useHistoryEnabled();
  /** @param {string} changed */
  function onValue(changed) {
    setText(changed);
    onText?.(changed);
  }
  const problem = text.length > maxMessage ? `Use at most ${maxMessage} characters instead of ${text.length}.` : '';
  const messageField = recorded && html`
    <${Field} label="Message" hint="optional, for the history" value=${text} onValue=${onValue} problem=${problem} />`;
  return { message: toBytes(text) || undefined, messageField };
}
