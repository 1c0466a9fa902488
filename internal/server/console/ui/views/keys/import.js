// Writes the keys of a file, after a preview.

import { html, useState } from '../../lib/preact.js';
import { call, get, isTemporary, statusOf } from '../../core/api.js';
import { field, show, toField } from '../../core/bytes.js';
import { concord } from '../../core/commands.js';
import { count, size } from '../../core/format.js';
import { announce } from '../../core/live.js';
import { useQuery } from '../../core/query.js';
import { keyScope, mayChange } from '../../core/rights.js';
import { Confirm, FileField } from '../../parts/dialog.js';
import { Loaded, Notice, toast } from '../../parts/notices.js';
import { ChangeList } from '../history/changes.js';
import { reservedPrefix } from './data.js';
import { parseLines, putOf } from './jsonlines.js';
import { useSchemas } from './schemas.js';

/** @typedef {import('./jsonlines.js').Line & {old?: Item}} Write */
/** @typedef {{ops: number, request_bytes: number}} Limits */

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

/** Compares a file with the current keys. @param {File} file @param {AbortSignal} signal */
async function plan(file, signal) {
  const tooLarge = new Error(`the console imports at most ${size(maxFileBytes)} and ${count(maxKeys, 'key')}; use 'concord load'`);
  if (file.size > maxFileBytes) throw tooLarge;
  const all = parseLines(new Uint8Array(await file.arrayBuffer()));
  if (all.length > maxKeys) throw tooLarge;
  /** @type {Write[]} */
  const lines = all.filter((line) => !line.leased);
  const forbidden = lines.find(({ key }) => !mayChange(keyScope(key)));
  if (forbidden) throw new Error(`you may not change the key ${show(forbidden.key)}; nothing was written`);
  /** @type {Limits} */
  const limits = await get('limits', {}, signal);
  for (const batch of batchesOf(lines, { ...limits, ops: Math.min(limits.ops, 500) })) {
    const { results } = await call('POST', 'txn', { json: { then: batch.map(({ key }) => toField('get', key)) }, signal });
    batch.forEach((line, i) => (line.old = results[i].keys[0]));
  }
  const free = lines.filter(({ old }) => !old?.lease);
  const writes = free.filter(({ old, value, ttl }) => !old || field(old, 'value') !== value || ttl || old.ttl_ms);
  return {
    writes, batches: batchesOf(writes, limits), unchanged: free.length - writes.length, leased: all.length - free.length,
    repeated: free.filter((line) => line.repeated),
  };
}

/**
 * Each transaction fails if one of its keys has changed since the preview.
 * @param {Write[][]} batches
 */
async function commit(batches) {
  let written = 0;
  try {
    for (const batch of batches) {
      const conditions = batch.map(({ key, old }) => ({ ...toField('key', key), mod_revision: old?.mod_revision ?? 0 }));
      await call('POST', 'txn', { json: { if: conditions, then: batch.map(putOf) } });
      written += batch.length;
    }
  } catch (error) {
    const cause = statusOf(error) === 412 ? 'another client has changed a key' : /** @type {Error} */ (error).message;
    throw new Error(`the import stopped after ${isTemporary(error) ? 'at least ' : ''}${count(written, 'key')}: ${cause}. ` +
      'Check the new preview, and import again.', { cause: error });
  } finally {
    announce();
  }
  toast(`Imported ${count(written, 'key')}`);
}

/** @param {Write} write @returns {KeyChange} */
const changeOf = ({ key, value, old }) => ({
  ...toField('key', key), change: old ? 'update' : 'create', old: old && { mod_revision: 0, ...old },
  new: { mod_revision: 0, ...toField('value', value) },
});

/** @param {string} text @param {Write[]} lines */
const warning = (text, lines) => lines.length > 0 && html`
  <${Notice} tone="warn">
    ${text} ${count(lines.length, 'key')}: ${lines.slice(0, 5).map(({ key }) => show(key)).join(', ')}${lines.length > 5 && ', …'}
  <//>`;

/** @param {Awaited<ReturnType<plan>>} planned */
function preview({ writes, batches, unchanged, leased, repeated }) {
  const replaced = writes.filter((write) => write.old);
  const listed = [...replaced, ...writes.filter((write) => !write.old)].slice(0, listedKeys);
  return html`
    <p><strong>${count(writes.length - replaced.length, 'new key')}, ${replaced.length} changed, ${unchanged} unchanged.</strong></p>
    ${leased > 0 && html`
      <${Notice} tone="warn">The import skips ${count(leased, 'key')} with a lease, which belongs to a running client.<//>`}
    ${warning('The import uses the last of several lines for', repeated)}
    ${warning('The import changes internal data of Concord in', writes.filter(({ key }) => key.startsWith(reservedPrefix)))}
    ${warning('The import sets the TTL of', writes.filter(({ ttl }) => ttl))}
    ${warning('The import removes the TTL of', writes.filter(({ ttl, old }) => !ttl && old?.ttl_ms))}
    ${batches.length > 1 && html`<${Notice} tone="warn">The import needs ${batches.length} transactions; clients can see a part of it.<//>`}
    <${ChangeList} changes=${listed.map(changeOf)} total=${writes.length} />`;
}

/** @param {{onClose: () => void}} props */
export function Import({ onClose }) {
  const [{ file, turn }, setChoice] = useState({ file: /** @type {File | undefined} */ (undefined), turn: 0 });
  const query = useQuery(async (signal) => file && plan(file, signal), [turn]);
  const schema = useSchemas(() => query.data?.writes ?? [], [turn, Boolean(query.data)]);
  const run = () => commit(query.data?.batches ?? []).catch((error) => {
    setChoice((old) => ({ ...old, turn: old.turn + 1 }));
    throw error;
  });
  const onFile = (/** @type {File | undefined} */ chosen) => setChoice((old) => ({ file: chosen, turn: old.turn + 1 }));
  return html`
    <${Confirm} title="Import keys" verb="Import keys" wide disabled=${!query.data?.writes.length || schema.rejected} ...${{ run, onClose }}
      equivalent=${{ concord: concord('load', ['keys.jsonl']) }}>
      <p>Choose an exported file. It has one key per line, as in <code>${'{"key":"app/port","value":"8080"}'}</code>.</p>
      <${FileField} onFile=${onFile} />
      ${schema.notice}
      ${file && html`<${Loaded} query=${query}>${preview}<//>`}
    <//>`;
}
