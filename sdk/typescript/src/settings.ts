// Finds the members and the credentials, with the same rules as the command line.

import { createHash } from 'node:crypto';
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { homedir } from 'node:os';
import { dirname, isAbsolute, join, resolve as absolute } from 'node:path';
import { createSecureContext, type SecureContext, type SecureContextOptions } from 'node:tls';
import { SettingsError, toError } from './errors.js';

/** The options have the meaning of the flags with the same names. */
export interface ConnectionOptions {
  /** The name or path of a profile of `concord login`. */
  profile?: string | undefined;
  /** The client addresses of the members, as `HOST:PORT` or `https://HOST:PORT`. */
  endpoints?: string | readonly string[] | undefined;
  /** The order in which the client tries the endpoints. `random` spreads many clients. */
  endpointOrder?: 'listed' | 'random' | 'prefer-first' | 'fixed' | undefined;
  token?: string | undefined;
  /** The client reads this file again when a member rejects the token. */
  tokenFile?: string | undefined;
  /**
   * The identity of a pod or a CI job: `file:PATH`, `env:VARIABLE` or `github:AUDIENCE`. The client
   * renews its login.
   */
  jwtSource?: string | undefined;
  user?: string | undefined;
  password?: string | undefined;
  /** The path of the certificates of the trusted authorities. */
  tlsCa?: string | undefined;
  /** The path of a client certificate. */
  tlsCert?: string | undefined;
  /** The path of the key of the client certificate. */
  tlsKey?: string | undefined;
  /** The expected name in the certificates of the members. */
  tlsServerName?: string | undefined;
}

const followable = ['endpoints', 'token', 'authorities', 'tlsServerName'] as const;

export interface Settings extends ConnectionOptions {
  authorities?: string | undefined;
  /** The absolute path of the profile, and the name and the ID of its cluster. */
  source?: { path: string; cluster: string | undefined; clusterID: string | undefined };
  /** The fields that have their values from the profile. */
  followed?: (typeof followable)[number][];
}

type Profile = { version?: number; endpoints?: string[]; endpoint_order?: Settings['endpointOrder'] } & Partial<
  Record<'cluster' | 'cluster_id' | 'authorities' | 'server_name' | 'token' | 'jwt_source' | 'user' | 'tls_cert' | 'tls_key', string>
>;

interface Caller {
  profile: string;
  login?: { user?: string; token_file?: string; jwt_source?: string; withheld?: boolean };
  tls_cert?: string;
  tls_key?: string;
}

const variables = Object.entries({
  endpoints: 'CONCORD_ENDPOINTS',
  token: 'CONCORD_TOKEN',
  tokenFile: 'CONCORD_TOKEN_FILE',
  jwtSource: 'CONCORD_JWT_SOURCE',
  user: 'CONCORD_USER',
  tlsCa: 'CONCORD_CLIENT_TLS_CA',
  tlsCert: 'CONCORD_CLIENT_TLS_CERT',
  tlsKey: 'CONCORD_CLIENT_TLS_KEY',
  tlsServerName: 'CONCORD_CLIENT_TLS_SERVER_NAME',
});
const noLogin = { token: '', tokenFile: '', jwtSource: '', user: '' };
const orders = ['listed', 'random', 'prefer-first', 'fixed'] as const;
const maxFileBytes = 1 << 20;

/** Combines the options with a profile, or else with the variables. */
export function resolve(options: ConnectionOptions): Settings {
  const known = ['profile', 'password', 'endpointOrder', ...variables.map(([name]) => name)];
  const unknown = Object.keys(options).find((name) => !known.includes(name));
  if (unknown) throw new SettingsError(`unknown option ${unknown}; the options of the connection are ${known.join(', ')}`);
  const given = defined(options);
  if (given.endpoints?.length === 0 || given.profile === '') throw new SettingsError('the endpoints or the name of the profile are empty');
  const logins = Object.keys(noLogin).filter((name) => name in given).length;
  if (logins > 1) throw new SettingsError('specify only one of token, tokenFile, jwtSource and user');

  const profile = given.profile ?? defaultProfile(given);
  const base = profile ? readProfile(profile, logins > 0) : Object.fromEntries(variables.map(([name, v]) => [name, process.env[v]]));
  const settings: Settings = { password: process.env.CONCORD_PASSWORD, ...base, ...(logins > 0 && noLogin), ...given };
  if (settings.token || settings.tokenFile) {
    settings.user = settings.jwtSource = '';
  } else if (settings.jwtSource) {
    settings.user = '';
  } else if (settings.user?.includes(':')) {
    [settings.user, settings.password] = settings.user.split(/:(.*)/s);
  } else if (settings.user && !settings.password) {
    throw new SettingsError(`missing password of user ${settings.user}: set CONCORD_PASSWORD or the option password`);
  }
  if (!settings.tlsCert !== !settings.tlsKey) throw new SettingsError('a client certificate and its key must be specified together');
  const savedOrder = given.endpoints ? undefined : settings.endpointOrder;
  const order = given.endpointOrder || process.env.CONCORD_ENDPOINT_ORDER || savedOrder || 'listed';
  const endpointOrder = orders.find((name) => name === order);
  if (!endpointOrder) throw new SettingsError(`invalid order of endpoints ${JSON.stringify(order)}: must be one of ${orders.join(', ')}`);
  return { ...settings, endpointOrder, followed: followable.filter((name) => settings[name] && !(name in given)) };
}

/**
 * Returns the settings with the changes of the profile, unless it has become invalid, or belongs to
 * another cluster.
 */
export function reloaded(settings: Settings): Settings {
  const { source, followed = [] } = settings;
  try {
    if (!source || !statSync(source.path).isFile()) return settings; // a pipe can be read only once
    const profile = readProfile(source.path, !followed.includes('token'));
    const changed = { ...settings, ...Object.fromEntries(followed.map((name) => [name, profile[name] || settings[name]])) };
    return profile.source?.cluster === source.cluster && members(changed).length > 0 ? changed : settings;
  } catch {
    return settings;
  }
}

/** Returns the cluster ID of the profile. It is empty if the endpoints are not from a profile. */
export function expectedCluster({ source, followed }: Settings): string {
  return followed?.includes('endpoints') ? (source?.clusterID ?? '') : '';
}

export function members({ endpoints, authorities, tlsCa, tlsCert, tlsServerName }: Settings): URL[] {
  const scheme = authorities || tlsCa || tlsCert || tlsServerName ? 'https' : 'http';
  return String(endpoints || '127.0.0.1:2379').split(',').map((text) => {
    const url = text.includes('://') ? text.trim() : `${scheme}://${text.trim()}`;
    if (/^https?:\/\/[^/?#@\\\s]+:[1-9]\d*\/?$/.test(url) && URL.canParse(url)) return new URL(url);
    throw new SettingsError(`the endpoint ${JSON.stringify(text)} does not have the form HOST:PORT or https://HOST:PORT`);
  });
}

export function readToken(settings: Settings): string {
  let token = settings.token?.trim() ?? '';
  if (settings.tokenFile && !token) {
    token = firstLine(settings.tokenFile, { secret: true });
    if (!token) throw new SettingsError(`the token file ${settings.tokenFile} is empty`);
  }
  if (/[^ -~]/.test(token)) throw new SettingsError('the token contains an invalid character; copy it again');
  return token;
}

export interface TLS {
  context: SecureContext;
  /** The source of the context. Unlike a context, it can be passed to another thread. */
  options: SecureContextOptions;
}

export function readTLS({ authorities, tlsCa, tlsCert, tlsKey }: Settings): TLS {
  const [ca = authorities || undefined, cert, key] = [tlsCa, tlsCert, tlsKey].map((path) => (path ? readText(path) : undefined));
  try {
    if (ca?.includes('-----BEGIN CERTIFICATE-----') === false) throw new Error('no authority in the PEM format');
    const options = { ca, cert, key, allowPartialTrustChain: true }; // as in Go, an intermediate authority can be trusted
    return { context: createSecureContext(options), options };
  } catch (cause) {
    const files = [tlsCa, tlsCert, tlsKey].filter(Boolean).join(', ');
    throw new SettingsError(`cannot load the certificates in ${files || 'the profile'}: ${toError(cause).message}`, { cause });
  }
}

function defined(settings: Settings): Settings {
  return Object.fromEntries(Object.entries(settings).filter(([, value]) => value !== undefined));
}

function defaultProfile(given: Settings): string | undefined {
  if (process.env.CONCORD_PROFILE) {
    const conflict = variables.find(([, variable]) => process.env[variable]);
    if (conflict) throw new SettingsError(`both CONCORD_PROFILE and ${conflict[1]} are set; unset one of them`);
    return process.env.CONCORD_PROFILE;
  }
  // An empty variable counts: a script that has failed to compute its endpoints must not reach
  // another cluster.
  if (variables.some(([name, variable]) => name in given || variable in process.env)) return undefined;
  let names: string[];
  try {
    names = readdirSync(profileDirectory()).flatMap((file) => /^([^.].*)\.json$/.exec(file)?.[1] ?? []);
  } catch {
    return undefined; // the user has no accessible directory
  }
  if (names.length > 1) {
    throw new SettingsError(`there are several profiles: ${names.join(', ')}; select one with CONCORD_PROFILE or the option profile`);
  }
  return names[0];
}

function profileDirectory(): string {
  if (process.env.CONCORD_PROFILE_DIR) return process.env.CONCORD_PROFILE_DIR;
  if (process.geteuid?.() === 0) return '/etc/concord/profiles';
  const base = process.env.XDG_CONFIG_HOME ?? '';
  return join(isAbsolute(base) ? base : join(homedir(), '.config'), 'concord', 'profiles');
}

function readProfile(name: string, ownLogin: boolean): Settings {
  let path = /[/\\]|\.json$/.test(name) ? name : join(profileDirectory(), `${name}.json`);
  if (existsSync(join(path, 'profile.json'))) path = join(path, 'profile.json');
  const profile = parseObject(readText(path, { secret: true }), `profile ${path}`) as Profile;
  if (profile.version !== 1 || !profile.endpoints?.length) {
    throw new SettingsError(`invalid profile ${path}: it needs the version 1 and at least one endpoint`);
  }
  const { endpoints, authorities, token, user, server_name: tlsServerName, tls_cert: tlsCert, tls_key: tlsKey } = profile;
  const source = { path: absolute(path), cluster: profile.cluster, clusterID: profile.cluster_id };
  const replaced = { ...rotatedKeys(dirname(source.path), token), ...parentCredentials(path, ownLogin) };
  const { endpoint_order: endpointOrder, jwt_source: jwtSource } = profile;
  return { endpoints, endpointOrder, authorities, token, user, jwtSource, tlsServerName, tlsCert, tlsKey, source, ...replaced };
}

/**
 * Returns the keys with which `concord cluster rotate-keys` has replaced those in the profile of a
 * member's machine.
 */
function rotatedKeys(directory: string, oldToken = ''): Settings {
  const path = join(directory === '/etc/concord/profiles' ? '/var/lib/concord' : directory, 'rotated-keys', 'login.json');
  try {
    const { token, authorities, replaces } = JSON.parse(readText(path, { secret: true })) as Settings & { replaces: string[] };
    return replaces.includes(createHash('sha256').update(oldToken).digest('hex')) ? { token, authorities } : {};
  } catch {
    return {};
  }
}

/**
 * Returns the credentials with which a parent such as `concord run --token-file` has replaced those
 * of the profile.
 */
function parentCredentials(profile: string, ownLogin: boolean): Settings {
  if (!process.env.CONCORD_PROFILE_CALLER) return {};
  const caller = parseObject(process.env.CONCORD_PROFILE_CALLER, 'value for CONCORD_PROFILE_CALLER') as Caller;
  if (!existsSync(caller.profile)) return {};
  const [own, other] = [statSync(profile), statSync(caller.profile)];
  if (own.dev !== other.dev || own.ino !== other.ino) return {};
  const certificate = defined({ tlsCert: caller.tls_cert, tlsKey: caller.tls_key });
  if (!caller.login || ownLogin) return certificate;
  if (caller.login.withheld) {
    throw new SettingsError('the parent command passes on no token or password from its command line; start it with --token-file');
  }
  return { ...certificate, token: '', user: caller.login.user, tokenFile: caller.login.token_file, jwtSource: caller.login.jwt_source };
}

function parseObject(text: string, what: string): unknown {
  try {
    const value: unknown = JSON.parse(text);
    if (value && typeof value === 'object') return value;
  } catch {
    // The message of JSON.parse quotes the text, which can contain a token.
  }
  throw new SettingsError(`invalid ${what}: it is not a JSON object`);
}

export function firstLine(path: string, options: { secret: boolean }): string {
  return readText(path, options).split(/[\r\n]/).map((line) => line.trim()).find((line) => line && !line.startsWith('#')) ?? '';
}

function readText(path: string, { secret = false } = {}): string {
  if (/-----BEGIN |^sk_concord_/.test(path)) throw new SettingsError('a setting contains the content of a file instead of its path');
  try {
    const info = statSync(path);
    const shared = process.env.KUBERNETES_SERVICE_HOST ? 0o033 : 0o037; // root can share a secret with a group, or with a pod
    const forbidden = info.uid === 0 ? shared : 0o077;
    if (secret && process.platform !== 'win32' && info.isFile() && info.mode & forbidden) {
      throw new Error("other users can access the file; run 'chmod 600' for it");
    }
    if (info.size > maxFileBytes || info.isCharacterDevice()) throw new Error('it is not a file of at most 1 MiB');
    const data = readFileSync(path);
    return new TextDecoder({ fffe: 'utf-16le', feff: 'utf-16be' }[data.toString('hex', 0, 2)] ?? 'utf-8').decode(data);
  } catch (cause) {
    throw new SettingsError(`cannot read ${path}: ${toError(cause).message}`, { cause });
  }
}
