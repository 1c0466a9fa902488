import { send } from '../../core/api.js';
import { show } from '../../core/bytes.js';
import { count } from '../../core/format.js';
import { consistency } from '../../core/session.js';
import { toast } from '../../parts/notices.js';
import { download, nameOf, read, reservedPrefix } from './data.js';

/** @param {Bytes} name */
const fileName = (name) => show(name).replace(/\/$/, '').replace(/[^\p{L}\p{N}._-]+/gu, '-').slice(-100) || 'keys';

/**
 * Saves the keys of a prefix at one revision, as JSON lines for 'concord load'.
 * @param {Bytes} prefix
 * @param {string | undefined} rev
 */
export async function exportKeys(prefix, rev) {
  const parts = [];
  let [total, omitted] = [0, 0];
  /** @type {Params} */
  const params = { prefix, limit: 1000, rev };
  for (let more = true; more;) {
    const page = await read(params);
    const keys = page.keys.filter((item) => prefix !== '' || !nameOf(item).startsWith(reservedPrefix));
    parts.push(new Blob(keys.map((item) =>
      `${JSON.stringify({ ...item, create_revision: undefined, mod_revision: undefined, version: undefined })}\n`)));
    total += keys.length;
    omitted += page.keys.length - keys.length;
    more = Boolean(page.more);
    params.rev ??= page.revision;
    params['start-after'] = nameOf(page.keys.at(-1) ?? {});
  }
  download(new Blob(parts, { type: 'application/jsonl' }), `${fileName(prefix)}.jsonl`);
  toast(`Exported ${count(total, 'key')}${omitted > 0 ? `, without ${count(omitted, 'key')} below ${reservedPrefix}` : ''}`);
}

/** Saves the bytes of a value. @param {Bytes} key @param {string | undefined} rev */
export async function exportValue(key, rev) {
  const response = await send('GET', 'keys', { params: { key, rev, consistency: consistency() }, headers: { Accept: '*/*' } });
  download(new Blob([await response.blob()], { type: 'application/octet-stream' }), fileName(key.slice(key.lastIndexOf('/') + 1) || key));
}
