// Writes the keys of a file, after a preview.

import { html, useState } from '../../lib/preact.js';
import { isTemporary, statusOf } from '../../core/api.js';
import { show, toBytes, toField } from '../../core/bytes.js';
import { concord } from '../../core/commands.js';
import { count, size } from '../../core/format.js';
import { useQuery } from '../../core/query.js';
import { keyScope, mayChange } from '../../core/rights.js';
import { Confirm, FileField } from '../../parts/dialog.js';
import { Loaded, Notice, toast } from '../../parts/notices.js';
import { ChangeList, plannedChange } from '../history/changes.js';
import { useMessage } from '../history/message.js';
import { Affected, KeyWarning, Skipped } from './effects.js';
import { parseLines, putOf } from './jsonlines.js';
import { ownerOf } from './owners.js';
import { useSchemas } from './schemas.js';
import { commit, readEntries, readLimits, unchanged } from './transaction.js';

/** @typedef {import('./jsonlines.js').Line & {old?: Entry | null}} Write */
/** @typedef {import('./transaction.js').Limits} Limits */

const maxFileBytes = 32 << 20;
const maxKeys = 100_000;
const listedKeys = 100;

/** Splits writes into the fewest transactions. @param {Write[]} writes @param {Limits} limits */
function batchesOf(writes, limits) {
  /** @type {Write[][]} */
  const batches = [];
  let bytes = Infinity;
  for (const write of writes) {
    const needed = 3 * write.key.length + write.value.length + 100;
    // JSON can be three times as long as the member accepts for the same request.
    if (bytes + needed > limits.request_bytes / 3 || batches.at(-1)?.length === limits.ops) {
      batches.push([]);
      bytes = 0;
    }
    batches.at(-1)?.push(write);
    bytes += needed;
  }
  return batches;
}

/** @param {Write} line @returns {Item} */
const itemOf = ({ key, lease, ttl }) => ({ ...toField('key', key), lease, ttl_ms: ttl ? parseInt(ttl) : undefined });

/** Compares a file with the current keys. @param {File} file @param {AbortSignal} signal */
async function plan(file, signal) {
  const tooLarge = new Error(`the console imports at most ${size(maxFileBytes)} and ${count(maxKeys, 'key')}; use 'concord load'`);
  if (file.size > maxFileBytes) throw tooLarge;
  const all = parseLines(new Uint8Array(await file.arrayBuffer()));
  if (all.length > maxKeys) throw tooLarge;
  const lines = all.filter((line) => !ownerOf(itemOf(line)));
  const forbidden = lines.find(({ key }) => !mayChange(keyScope(key)));
  if (forbidden) throw new Error(`you may not change the key ${show(forbidden.key)}; nothing was written`);
  const current = await readEntries(lines.map(({ key }) => key), signal);
  const free = lines.map((line, i) => ({ ...line, old: current[i] })).filter(({ old }) => !old || !ownerOf(old.item));
  const writes = free.filter(({ old, value, ttl }) => old?.value !== value || ttl || old.item.ttl_ms);
  const skipped = [...all.map(itemOf), ...current.flatMap((entry) => entry?.item ?? [])].filter(ownerOf);
  return {
    writes, batches: batchesOf(writes, await readLimits(signal)), equal: free.length - writes.length, skipped,
    repeated: free.filter((line) => line.repeated),
  };
}

/**
 * Each transaction fails if one of its keys has changed since the preview.
 * @param {Write[][]} batches @param {Bytes | undefined} message
 */
async function write(batches, message) {
  let written = 0;
  try {
    for (const batch of batches) {
      await commit({ if: batch.map(({ key, old }) => unchanged(key, old?.item)), then: batch.map(putOf) }, message);
      written += batch.length;
    }
  } catch (error) {
    const cause = statusOf(error) === 412 ? 'a key has changed since the preview' : /** @type {Error} */ (error).message;
    throw new Error(`the import stopped after ${isTemporary(error) ? 'at least ' : ''}${count(written, 'key')}: ${cause}. ` +
      'Check the new preview, and import again.', { cause: error });
  }
  toast(`Imported ${count(written, 'key')}`);
}

/** @param {Write[]} lines */
const keysOf = (lines) => lines.map(({ key }) => key);

/** @param {Awaited<ReturnType<typeof plan>>} planned */
function preview({ writes, batches, equal, skipped, repeated }) {
  const replaced = writes.filter(({ old }) => old);
  const listed = [...replaced, ...writes.filter(({ old }) => !old)].slice(0, listedKeys);
  return html`
    <p><strong>${count(writes.length - replaced.length, 'new key')}, ${replaced.length} changed, ${equal} unchanged.</strong></p>
    <${Skipped} items=${skipped} />
    <${KeyWarning} text="The import uses the last of several lines for" keys=${keysOf(repeated)} />
    <${KeyWarning} text="The import sets the TTL of" keys=${keysOf(writes.filter(({ ttl }) => ttl))} />
    <${KeyWarning} text="The import removes the TTL of" keys=${keysOf(writes.filter(({ ttl, old }) => !ttl && old?.item.ttl_ms))} />
    ${batches.length > 1 && html`<${Notice} tone="warn">The import needs ${batches.length} transactions; clients can see a part of it.<//>`}
    <${Affected} keys=${keysOf(writes)} />
    <${ChangeList} changes=${listed.map(({ key, old, value }) => plannedChange(key, old?.value, value))} total=${writes.length} planned />`;
}

/** @param {{onClose: () => void}} props */
export function Import({ onClose }) {
  const [{ file, turn }, setChoice] = useState({ file: /** @type {File | undefined} */ (undefined), turn: 0 });
  const query = useQuery(async (signal) => file && plan(file, signal), [turn]);
  const schema = useSchemas(() => query.data?.writes ?? [], [turn, Boolean(query.data)]);
  const { message, messageField } = useMessage();
  const run = () => write(query.data?.batches ?? [], message).catch((error) => {
    setChoice((old) => ({ ...old, turn: old.turn + 1 }));
    throw error;
  });
  const onFile = (/** @type {File | undefined} */ chosen) => setChoice((old) => ({ file: chosen, turn: old.turn + 1 }));
  // The command would also write jobs and keys with a lease.
  const equivalent = !query.data?.skipped.length && { concord: concord('load', [toBytes(file?.name ?? 'keys.jsonl')], { message }) };
  return html`
    <${Confirm} title="Import keys" verb="Import keys" wide disabled=${!query.data?.writes.length || schema.rejected}
      ...${{ run, onClose, equivalent }}>
      <p>Choose an exported file. It has one key per line, as in <code>${'{"key":"app/port","value":"8080"}'}</code>.</p>
      <${FileField} onFile=${onFile} />
      ${schema.notice}
      ${file && html`<${Loaded} query=${query}>${preview}<//>`}${messageField}
    <//>`;
}
