// The loaded part of the tree of keys.
//
// Each level is a list of pages, and each page contains the names after its own start, up to the
// start of the next page. A change marks the pages on its path as outdated. Only visible pages are
// loaded, so the work does not depend on the number of keys.

import { isTemporary } from '../../core/api.js';
import { show } from '../../core/bytes.js';
import { contains } from '../../core/rights.js';
import { Store } from '../../core/store.js';
import { sleep } from '../../core/wait.js';
import { isLevel, nameOf, read } from './data.js';
import { parentOf } from './links.js';

const pageItems = 100;
const maxRequests = 2;

/**
 * @typedef {object} TreePage
 * @property {Bytes} level
 * @property {Bytes} after
 * @property {{name: Bytes, item: Item}[]} [items] Missing until the page is loaded.
 * @property {boolean} outdated
 * @property {boolean} [skipped] A jump has passed the page. It is loaded only on demand.
 * @property {Promise<void>} [request]
 */

/**
 * @typedef {object} Row
 * @property {'key' | 'folder' | 'loading' | 'skipped'} kind
 * @property {Bytes} name
 * @property {string} label
 * @property {number} depth
 * @property {Item} [item]
 * @property {TreePage} [page]
 * @property {boolean} [open]
 */

/** Returns a name shortly before the given one. @param {Bytes} name */
function before(name) {
  const last = name.charCodeAt(name.length - 1);
  return name.slice(0, -1) + (last > 0 ? `${String.fromCharCode(last - 1)}\xff\xff\xff\xff` : '');
}

export class TreeModel {
  rows = new Store(/** @type {Row[]} */ ([]));
  error = new Store(/** @type {unknown} */ (undefined));
  /** @type {Map<Bytes, TreePage[]>} */
  #levels = new Map();
  /** @type {Set<Bytes>} */
  #open = new Set();
  /** @type {Row[]} */
  #visible = [];
  /**
   * The pages without keys in open folders. They have no row that could be visible.
   * @type {TreePage[]}
   */
  #empty = [];
  #requests = 0;
  #abort = new AbortController();

  /** @param {Scope[]} roots The keys that the caller may read. @param {string | undefined} rev */
  constructor(roots, rev) {
    this.roots = roots;
    this.rev = rev;
    if (roots.length === 1 && roots[0].prefix) this.#open.add(roots[0].name);
    this.#flatten();
  }

  close() {
    this.#abort.abort();
  }

  /** @param {Bytes} prefix @param {boolean} open */
  setOpen(prefix, open) {
    if (open) this.#open.add(prefix);
    else this.#open.delete(prefix);
    this.#flatten();
  }

  /** Loads the pages of the rows that the user sees. @param {Row[]} rows */
  setVisible(rows = this.#visible) {
    this.#visible = rows;
    for (const page of [...rows.map((row) => row.page), ...this.#empty]) {
      if (page?.outdated && !page.skipped && this.#requests < maxRequests) this.load(page);
    }
  }

  /** Returns the names on the paths of the changed keys. @param {Changes} changes */
  invalidate({ all, keys }) {
    const steps = keys.flatMap((key) => this.#path(key));
    for (const [level, name] of steps) {
      if (this.#levels.has(level)) this.#pageOf(level, name).outdated = true;
    }
    for (const page of all ? [...this.#levels.values()].flat() : []) page.outdated = true;
    this.setVisible();
    return new Set(steps.map(([, name]) => name));
  }

  /** Opens the folders above a name, and loads the pages on its path. @param {Bytes} target */
  async reveal(target) {
    for (const [level, name] of this.#path(target)) {
      this.#open.add(level);
      const [first] = this.#pagesOf(level);
      if (!first.items && !first.skipped) await this.load(first);
      const page = this.#pageOf(level, name);
      if (page.items) continue;
      const pages = this.#pagesOf(level);
      const after = before(name);
      if (after > page.after && after > level) {
        page.skipped = true;
        pages.splice(pages.indexOf(page) + 1, 0, { level, after, outdated: true });
      }
      await this.load(this.#pageOf(level, name));
    }
    this.#flatten();
  }

  /** @param {TreePage} page */
  load(page) {
    page.skipped = false;
    return (page.request ??= this.#fetch(page).finally(() => {
      page.request = undefined;
      if (!this.#abort.signal.aborted) this.setVisible();
    }));
  }

  /** @param {TreePage} page */
  async #fetch(page) {
    const { signal } = this.#abort;
    const limit = Math.max(pageItems, Math.min((page.items?.length ?? 0) + 20, 2 * pageItems));
    this.#requests++;
    page.outdated = false;
    try {
      const params = { prefix: page.level, delimiter: '/', 'start-after': page.after || undefined, limit, rev: this.rev };
      this.#store(page, await read({ ...params, 'keys-only': true, sizes: true }, signal));
      if (this.error.value) this.error.set(undefined);
    } catch (error) {
      if (!signal.aborted) this.error.set(error);
      page.outdated = isTemporary(error);
      await sleep(2000, signal);
    }
    this.#requests--;
  }

  /** @param {TreePage} page @param {KeyList} list */
  #store(page, list) {
    const wasSkipped = !page.items && page !== this.#pagesOf(page.level).at(-1);
    const pages = this.#pagesOf(page.level);
    const at = pages.indexOf(page);
    const end = pages[at + 1]?.after;
    const items = list.keys.map((item) => ({ name: nameOf(item), item }));
    const last = items.at(-1)?.name ?? '';
    page.items = items.filter(({ name }) => end === undefined || name <= end);
    if (list.more && (end === undefined || last < end)) {
      pages.splice(at + 1, 0, { level: page.level, after: last, outdated: true, skipped: wasSkipped });
    }
    this.#flatten();
  }

  /**
   * Returns the levels above a key, each with the name of its item on the path.
   * @param {Bytes} key
   * @returns {[Bytes, Bytes][]}
   */
  #path(key) {
    const root = this.roots.find((scope) => scope.prefix && contains(scope, key));
    /** @type {[Bytes, Bytes][]} */
    const steps = [];
    for (let level = root?.name; level !== undefined;) {
      const slash = key.indexOf('/', level.length);
      const name = slash < 0 ? key : key.slice(0, slash + 1);
      steps.push([level, name]);
      level = slash < 0 ? undefined : name;
    }
    return steps;
  }

  /** @param {Bytes} level */
  #pagesOf(level) {
    const pages = this.#levels.get(level) ?? [{ level, after: '', outdated: true }];
    this.#levels.set(level, pages);
    return pages;
  }

  /** @param {Bytes} level @param {Bytes} name */
  #pageOf(level, name) {
    const pages = this.#pagesOf(level);
    return pages.findLast((page) => page.after < name) ?? pages[0];
  }

  #flatten() {
    /** @type {Row[]} */
    const rows = [];
    this.#empty = [];
    /** @param {Bytes} level @param {number} depth */
    const addLevel = (level, depth) => {
      const start = parentOf(level).length;
      for (const page of this.#pagesOf(level)) {
        if (!page.items) rows.push({ kind: page.skipped ? 'skipped' : 'loading', name: page.after || level, label: '', depth, page });
        if (page.items?.length === 0) this.#empty.push(page);
        for (const { name, item } of page.items ?? []) {
          const open = isLevel(item) && this.#open.has(name);
          rows.push({ kind: isLevel(item) ? 'folder' : 'key', name, label: show(name.slice(start) || name), depth, item, page, open });
          if (open) addLevel(name, depth + 1);
        }
      }
    };
    for (const { name, prefix } of this.roots) {
      const open = prefix && (name === '' || this.#open.has(name));
      if (name !== '') rows.push({ kind: prefix ? 'folder' : 'key', name, label: show(name), depth: 0, open });
      if (open) addLevel(name, name === '' ? 0 : 1);
    }
    this.rows.set(rows);
  }
}
