import { html, useState } from '../../lib/preact.js';
import { show, toArray, toBytes } from '../../core/bytes.js';
import { concord } from '../../core/commands.js';
import { duration } from '../../core/format.js';
import { durationProblem } from '../../core/times.js';
import { Confirm, Field } from '../../parts/dialog.js';
import { Notice, toast } from '../../parts/notices.js';
import { useMessage } from '../history/message.js';
import { changeKey, explainConflict, millisLeft } from './data.js';
import { Affected, OwnerWarning } from './effects.js';

/**
 * Writes the value of a key again with another TTL, or without one.
 * @param {{name: Bytes, entry: Entry, onClose: () => void}} props
 */
export function ChangeTTL({ name, entry, onClose }) {
  const [text, setText] = useState('');
  const { message, messageField } = useMessage();
  const ttl = toBytes(text.trim()) || undefined;
  const left = millisLeft(entry);
  const removes = Boolean(left) && !ttl;
  async function run() {
    await changeKey('PUT', name, entry, { body: toArray(entry.value ?? ''), lifetime: { ttl }, message }).catch(explainConflict);
    toast(ttl ? `${show(name)} expires in ${text.trim()}` : `${show(name)} no longer expires`);
  }
  const revision = entry.item.mod_revision;
  const reading = concord('get', [name], { output: 'raw' });
  const writing = concord('put', [name, '-'], { 'if-rev': revision, ttl, message });
  // put would store the empty input of a failed get.
  const line = reading && `(value=$(mktemp) && trap 'rm -f "$value"' EXIT && ${reading} > "$value" && ${writing} < "$value")`;
  return html`
    <${Confirm} title="Change the TTL" verb=${removes ? 'Remove TTL' : 'Set TTL'} disabled=${!ttl && !left} equivalent=${{ concord: line }}
      ...${{ run, onClose }}>
      <p><code>${show(name)}</code> ${left ? `expires in ${duration(left)}` : 'does not expire'}.</p>
      <${Field} label="Delete after" hint="from now" placeholder="never, or 30m" value=${text} onValue=${setText}
        problem=${durationProblem(text)} note=${removes ? 'Without a TTL, the key becomes permanent.' : ''} />
      ${ttl && !left && html`<${Notice} tone="warn">The key is permanent now. Concord deletes it when the TTL ends.<//>`}
      <${OwnerWarning} item=${entry.item} /><${Affected} keys=${[name]} />${messageField}
    <//>`;
}
