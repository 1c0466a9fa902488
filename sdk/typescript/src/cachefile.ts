// The file in which a configuration is cached. docs/contributing/formats.md describes its format.

import { createHash, randomBytes } from 'node:crypto';
import type { Stats } from 'node:fs';
import { lstat, open, readdir, readlink, realpath, rename, rm, stat, type FileHandle } from 'node:fs/promises';
import { basename, dirname, join, resolve } from 'node:path';
import type { ConfigValues } from './config.js';

const magic = 'concord library cache, format ';
const version = '1';
const maxZeros = 16 << 20;
const maxLinks = 40;

/** The content of a cache file. */
export interface Saved {
  prefix: string;
  cluster: string;
  revision: number;
  time_ms: number;
  profile_cluster: string;
  endpoints: string[];
  credential: string;
  settings: ConfigValues;
}

export function encode(saved: Saved): string {
  const body = JSON.stringify(saved);
  return [magic + version, checksumOf(body), body].join('\n');
}

export function decode(text: string): Saved {
  const [header = '', checksum, ...rest] = text.split('\n');
  if (checksum && header.startsWith(magic) && header !== magic + version) {
    throw new Error(`this library cannot read the format ${JSON.stringify(header.slice(magic.length, magic.length + 20))}`);
  }
  const body = rest.join('\n');
  const isIntact = header === magic + version && checksum === checksumOf(body);
  const content = isIntact ? parse(body) : undefined;
  if (!content || !isComplete(content)) throw new Error('the file is damaged');
  return content;
}

function checksumOf(body: string): string {
  return createHash('sha256').update(body).digest('hex');
}

function parse(body: string): Partial<Saved> | undefined {
  try {
    return JSON.parse(body) as Partial<Saved>;
  } catch {
    return undefined;
  }
}

function isComplete(content: Partial<Saved>): content is Saved {
  const { prefix, cluster, revision, time_ms, profile_cluster, endpoints, credential, settings } = content;
  const isMap = settings && typeof settings === 'object' && !Array.isArray(settings);
  if (!isMap || !Array.isArray(endpoints)) return false;
  const texts = [prefix, cluster, profile_cluster, credential, ...endpoints, ...Object.values(settings)];
  return texts.every((text) => typeof text === 'string') && [revision, time_ms].every(Number.isInteger);
}

export class CacheFile {
  readonly path: string;

  constructor(path: string) {
    this.path = resolve(path); // the program can change its working directory later
  }

  async isEmpty(): Promise<boolean> {
    const info = await stat(this.path).catch(ignoreMissing);
    return !info?.size;
  }

  /** Returns undefined if the file is missing or erased. */
  async read(): Promise<Saved | undefined> {
    const target = await this.#target();
    if (await this.isEmpty()) return undefined;
    // Values that could never be erased must not be used.
    return withFile(target, 'r+', async (file) => {
      const info = await file.stat();
      const isPublic = process.platform !== 'win32' && (info.mode & 0o002) !== 0;
      if (isPublic || !hasTrustedOwner(info)) throw new Error('the file belongs to another user, or all users can write it');
      return decode(await file.readFile('utf8'));
    });
  }

  async write(saved: Saved): Promise<void> {
    const target = await this.#target();
    const temporary = join(dirname(target), `.${basename(target)}.${randomBytes(8).toString('hex')}.tmp`);
    try {
      await withFile(temporary, 'wx', async (file) => {
        await file.writeFile(encode(saved));
        await file.sync();
      });
      await rename(temporary, target);
    } finally {
      await rm(temporary, { force: true });
    }
    await withFile(dirname(target), 'r', (directory) => directory.sync()).catch(() => undefined); // not all systems can flush one
  }

  /**
   * Empties the file, which also works on a full disk. Deletes the copies that killed processes
   * have left.
   */
  async erase(): Promise<void> {
    const target = await this.#target();
    await withFile(target, 'r+', async (file) => {
      await file.truncate();
      await file.sync();
    });
    await removeTemporaries(target).catch(() => undefined); // the directory can be read-only
  }

  /** Returns the path behind symbolic links. A file of another kind must never be replaced. */
  async #target(): Promise<string> {
    let target = this.path;
    for (let links = 0; links < maxLinks; links++) {
      const info = await lstat(target).catch(ignoreMissing);
      if (!info) return target;
      if (!info.isSymbolicLink()) {
        if (info.isFile() && (await withFile(target, 'r', isCache))) return target;
        throw new Error('the file exists and is not a cache of this library');
      }
      if (!hasTrustedOwner(info)) throw new Error('the path is a symbolic link of another user');
      target = resolve(await realpath(dirname(target)), await readlink(target));
    }
    throw new Error('the path has too many symbolic links');
  }
}

/** A power failure can cut a cache short, or fill it with zeros. */
async function isCache(file: FileHandle): Promise<boolean> {
  const { buffer, bytesRead } = await file.read(Buffer.alloc(magic.length), 0, magic.length, 0);
  if (magic.startsWith(buffer.toString('latin1', 0, bytesRead))) return true;
  const { size } = await file.stat();
  return size <= maxZeros && (await file.readFile()).equals(Buffer.alloc(size));
}

async function removeTemporaries(target: string): Promise<void> {
  for (const name of await readdir(dirname(target))) {
    const original = /^\.(.*)\.[0-9a-f]{16}\.tmp$/s.exec(name)?.[1];
    if (original === basename(target)) await rm(join(dirname(target), name), { force: true });
  }
}

function hasTrustedOwner({ uid }: Stats): boolean {
  return uid === 0 || uid === process.geteuid?.(); // Windows reports 0
}

async function withFile<T>(path: string, flags: string, use: (file: FileHandle) => Promise<T>): Promise<T> {
  const file = await open(path, flags, 0o600);
  try {
    return await use(file);
  } finally {
    await file.close();
  }
}

function ignoreMissing(error: NodeJS.ErrnoException): undefined {
  if (error.code !== 'ENOENT') throw error;
}
