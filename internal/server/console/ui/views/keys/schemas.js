// Shows the violations of schemas before a write. If the check fails, the member still rejects a
// wrong write.

import { html } from '../../lib/preact.js';
import { call, get } from '../../core/api.js';
import { showText, toBytes, toField } from '../../core/bytes.js';
import { count } from '../../core/format.js';
import { useQuery } from '../../core/query.js';
import { Notice } from '../../parts/notices.js';

/** @typedef {{key: Bytes, value?: Bytes}} PlannedWrite Without a value, it deletes the key. */
/** @typedef {{key: string, rule: string, expected: string, warn: boolean}} Violation */

const listed = 5;
const writesPerRequest = 500;

/** @param {PlannedWrite[]} planned @param {AbortSignal} signal */
async function check(planned, signal) {
  /** @type {Violation[]} */
  const all = [];
  if (planned.length === 0) return all;
  /** @type {{schemas: {prefix: string}[]}} */
  const { schemas } = await get('cluster/schemas', {}, signal);
  const prefixes = schemas.map(({ prefix }) => toBytes(prefix));
  const rest = planned.filter(({ key }) => prefixes.some((prefix) => key.startsWith(prefix)))
    .map(({ key, value }) => ({ ...toField('key', key), ...value !== undefined && toField('value', value) }));
  while (rest.length > 0) {
    const json = { writes: rest.splice(0, writesPerRequest) };
    all.push(...(await call('POST', 'cluster/schemas/check', { json, signal })).violations);
  }
  return all;
}

/**
 * Returns a notice for the violations of writes, and whether the cluster would reject them.
 * @param {() => PlannedWrite[]} writes
 * @param {unknown[]} inputs
 * @param {number} pause Milliseconds in which the user can go on typing.
 */
export function useSchemas(writes, inputs, pause = 0) {
  const all = useQuery(async (signal) => {
    await new Promise((resolve) => setTimeout(resolve, pause));
    return signal.aborted ? [] : check(writes(), signal);
  }, inputs).data ?? [];
  const rejected = all.some(({ warn }) => !warn);
  const notice = all.length > 0 && html`
    <${Notice} tone=${rejected ? 'bad' : 'warn'}>
      <strong>${rejected ? 'The schema rejects this change.' : 'This change violates a schema that only warns.'}</strong>
      ${all.slice(0, listed).map(({ key, rule, expected }) => html`
        <br /><code>${showText(key)}</code>: expected ${expected} (rule ${rule})`)}
      ${all.length > listed && html`<br />and ${count(all.length - listed, 'more key')}`}
    <//>`;
  return { rejected, notice };
}
