// Shows a value, and replaces it with a file.

import { html, useMemo, useState } from '../../lib/preact.js';
import { show, toText } from '../../core/bytes.js';
import { size } from '../../core/format.js';
import { looksSecret } from '../../core/secrets.js';
import { Code } from '../../editor/lazy.js';
import { formatOf, indentJSON } from '../../editor/syntax.js';
import { editable, hexDump, lineEndsOf, maxShownBytes } from '../../editor/values.js';
import { CopyButton } from '../../parts/copy.js';
import { Confirm, FileField } from '../../parts/dialog.js';
import { Empty, toast } from '../../parts/notices.js';
import { useMessage } from '../history/message.js';
import { changeKey, explainConflict, isTemporaryEntry } from './data.js';
import { formatNames, putCommands } from './editparts.js';
import { Affected, OwnerWarning } from './effects.js';

/** Names the characters that the editor hides. @param {string} stored */
function hiddenIn(stored) {
  const [first = '\n', second] = lineEndsOf(stored);
  const ends = second ? ', mixed line ends' : { '\r\n': ', CRLF', '\r': ', CR' }[first] ?? '';
  return stored[0] === '\ufeff' ? `${ends}, byte order mark` : ends;
}

/** @param {{name: Bytes, entry: Entry}} props */
export function Value({ name, entry: { value, size: bytes } }) {
  const [revealed, setRevealed] = useState(false);
  const secret = useMemo(() => looksSecret(name, value), [value]);
  const [asStored, setAsStored] = useState(false);
  const shown = useMemo(() => {
    const content = editable(value);
    const format = content ? formatOf(name, content.text) : 'text';
    return { content, format, indented: content && format === 'json' ? indentJSON(content.text) : undefined };
  }, [value]);
  if (value === undefined) {
    return html`<${Empty} icon="file" title="The value has ${size(bytes)}">
      <p>The console shows up to ${size(maxShownBytes)}. Download it.</p><//>`;
  }
  if (secret && !revealed) {
    return html`
      <${Empty} icon="locks" title="The value is hidden">
        <p>The name or the content suggests a secret.</p><button onClick=${() => setRevealed(true)}>Show value</button>
      <//>`;
  }
  const { content, format, indented } = shown;
  return html`
    <${Code} label="Value" format=${format} text=${content ? (!asStored && indented) || content.stored : hexDump(value)} />
    <div class="code-bar">
      <span class="grow muted">
        ${content ? formatNames[format] : `Binary data${bytes > 4096 ? ', first 4 KiB' : ''}`}
        ${content && hiddenIn(content.stored)}${bytes === 0 && ', empty'}
      </span>
      ${indented && html`
        <label class="check"><input type="checkbox" checked=${!asStored} onChange=${() => setAsStored(!asStored)} />Indent</label>`}
      ${content && html`<${CopyButton} text=${toText(value)} label="Copy the value" />`}
    </div>`;
}

/** @param {{name: Bytes, entry: Entry, onClose: () => void}} props */
export function Upload({ name, entry, onClose }) {
  const [file, setFile] = useState(/** @type {File | undefined} */ (undefined));
  const { message, messageField } = useMessage();
  async function run() {
    const revision = await changeKey('PUT', name, entry, { body: file, message }).catch(explainConflict);
    toast(`Saved as revision ${revision}`);
  }
  return html`
    <${Confirm} title="Replace the value with a file" verb="Replace value" disabled=${!file}
      equivalent=${putCommands(name, entry, { message })} ...${{ run, onClose }}>
      <p><code>${show(name)}</code> has ${size(entry.size)}${file && `, and will have ${size(file.size)}`}.
        ${isTemporaryEntry(entry) && ' It keeps its expiry.'}</p>
      <${FileField} onFile=${setFile} />
      <${OwnerWarning} item=${entry.item} /><${Affected} keys=${[name]} />${messageField}
    <//>`;
}
