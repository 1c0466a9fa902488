// Reads the JWT with which a platform identifies a workload.

import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { SettingsError, toError, unavailable } from './errors.js';
import { askGitHub } from './github.js';
import { firstLine } from './settings.js';
import { unlessAborted } from './signals.js';

const jwtPattern = /^e[wy][\w-]{14,}\.[\w-]+\.[\w-]*$/;

/** Returns a function that reads the current JWT. Each of its failures is temporary. */
export function jwtSource(spec: string): (patienceMs: number) => Promise<string> {
  const read = open(spec);
  return async (patienceMs) => {
    try {
      const jwt = await unlessAborted(Promise.resolve(read()), AbortSignal.timeout(Math.ceil(patienceMs)));
      if (!jwtPattern.test(jwt)) throw new Error('it contains none');
      return jwt;
    } catch (cause) {
      throw unavailable(`cannot get a JWT from ${spec}: ${toError(cause).message}`);
    }
  };
}

function open(spec: string): () => string | Promise<string> {
  const invalid = (reason: string) => new SettingsError(`invalid JWT source: ${reason}`);
  const [, kind, argument] = /^(file|env|github):(.+)$/.exec(spec) ?? [];
  if (!argument || jwtPattern.test(argument)) throw invalid('write file:PATH, env:VARIABLE or github:AUDIENCE');
  if (kind === 'env') {
    const read = () => process.env[argument]?.trim() ?? '';
    if (!jwtPattern.test(read())) throw invalid(`the variable ${argument} contains no JWT`);
    return read;
  }
  if (kind === 'file') {
    const path = resolve(argument);
    if (!existsSync(path)) throw invalid(`the file ${path} does not exist`);
    return () => firstLine(path, { secret: false }); // Kubernetes lets all users of a pod read it
  }
  const url = process.env.ACTIONS_ID_TOKEN_REQUEST_URL;
  if (!url) throw invalid("ACTIONS_ID_TOKEN_REQUEST_URL is not set; give the job the permission 'id-token: write'");
  let shared: Promise<string> | undefined; // for a second, so that retries do not flood GitHub
  return () => (shared ??= askGitHub(new URL(url), argument).finally(() => setTimeout(() => (shared = undefined), 1000).unref()));
}
