// Recognizes the marked and the usual secrets. Views hide them until a click, as a protection
// against onlookers.

import { toArray } from './bytes.js';

/** @type {RegExp | undefined} */
let marked;

/** Sets the rules of the cluster. @param {string} expression */
export function markSecretKeys(expression) {
  marked = expression ? new RegExp(expression, 'is') : undefined;
}

/** @param {Bytes} key */
export const isMarked = (key) => Boolean(key && marked?.test(new TextDecoder().decode(toArray(key))));

/** These patterns apply to a name in lower case, with spaces between its words. */
const secretNames = [
  /passw(or)?d|passphrase|secret(?!ar)|credential|(?<!max )token(?!i[sz])|authorization|kubeconfig|keystore/,
  /(private|priv|api|access|signing|encryption|master|ssh|tls)[ /]?key|. key$/,
  /pwd\b|\b((db)?pass|pw|psk|creds?|dsn|jwt|p12|pfx|jks)\b|\bid (rsa|ecdsa|ed25519)$/,
];

/** Private keys, tokens, and URLs with a password. */
const secretContent = /PRIVATE KEY( BLOCK)?-----|AGE-SECRET-KEY-|sk_concord_|Bearer \S{8}|:\/\/[^\s/:@]*:[^\s/@]+@/;

/** @param {string} name */
function isSecretName(name) {
  return [name, name.replace(/([a-z])([A-Z])/g, '$1 $2')].map((form) => form.toLowerCase().replace(/[^a-z\d/]+/g, ' '))
    .some((words) => secretNames.some((pattern) => pattern.test(words)));
}

/** Also examines the names of fields in JSON, YAML, XML and NAME=VALUE. @param {string} value */
function containsSecret(value) {
  const fields = new Set(value.match(/(?<![\w.-])[\w.-]+(?=\\?["']?[ \t]*[:=>])/g));
  return secretContent.test(value) || [...fields].some(isSecretName);
}

/** @param {string} name @param {(string | undefined)[]} values */
export const looksSecret = (name, ...values) => isMarked(name) || isSecretName(name)
  || values.some((value) => value && containsSecret(value));
