import { send } from '../../core/api.js';
import { show } from '../../core/bytes.js';
import { count } from '../../core/format.js';
import { consistency } from '../../core/session.js';
import { toast } from '../../parts/notices.js';
import { download, nameOf, read } from './data.js';

/** @param {Bytes} name */
const fileName = (name) => show(name).replace(/\/$/, '').replace(/[^\p{L}\p{N}._-]+/gu, '-').slice(-100) || 'keys';

/**
 * Saves the keys of a prefix at one revision, as JSON lines for 'concord load'.
 * @param {Bytes} prefix
 * @param {string | undefined} rev
 * @param {boolean} hides Whether the page omits internal keys.
 */
export async function exportKeys(prefix, rev, hides) {
  const parts = [];
  let total = 0;
  let omitted = false;
  /** @type {Params} */
  const params = { prefix, limit: 1000, rev, 'hide-internal': hides };
  for (let more = true; more;) {
    const page = await read(params);
    parts.push(new Blob(page.keys.map((item) =>
      `${JSON.stringify({ ...item, create_revision: undefined, mod_revision: undefined, version: undefined })}\n`)));
    total += page.keys.length;
    omitted ||= Boolean(page.hidden);
    more = Boolean(page.more);
    params.rev ??= page.revision;
    params['start-after'] = nameOf(page.keys.at(-1) ?? {});
  }
  download(new Blob(parts, { type: 'application/jsonl' }), `${fileName(prefix)}.jsonl`);
  toast(`Exported ${count(total, 'key')}${omitted ? ', without the internal keys' : ''}`);
}

/** Saves the bytes of a value. @param {Bytes} key @param {string | undefined} rev */
export async function exportValue(key, rev) {
  const response = await send('GET', 'keys', { params: { key, rev, consistency: consistency() }, headers: { Accept: '*/*' } });
  download(new Blob([await response.blob()], { type: 'application/octet-stream' }), fileName(key.slice(key.lastIndexOf('/') + 1) || key));
}
