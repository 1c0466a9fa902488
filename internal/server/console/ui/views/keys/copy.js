// The dialog that compares, copies or renames a key or a folder.

import { html, useState } from '../../lib/preact.js';
import { statusOf } from '../../core/api.js';
import { show, toBytes, toText } from '../../core/bytes.js';
import { concord } from '../../core/commands.js';
import { count } from '../../core/format.js';
import { useQuery } from '../../core/query.js';
import { keyScope, mayChange } from '../../core/rights.js';
import { go, route } from '../../core/route.js';
import { isMarked } from '../../core/secrets.js';
import { sleep } from '../../core/wait.js';
import { Confirm, Field } from '../../parts/dialog.js';
import { NameWarning } from '../../parts/names.js';
import { Loaded, Notice, toast } from '../../parts/notices.js';
import { useMessage } from '../history/message.js';
import { compare, excessOf, problemOf, stateOf, transactionOf, writesOf } from './copyplan.js';
import { Differences } from './differences.js';
import { Affected, KeyWarning, Skipped } from './effects.js';
import { keysLink } from './links.js';
import { useSchemas } from './schemas.js';
import { commit, outdatedPreview } from './transaction.js';

/** @typedef {import('./copyplan.js').Pair} Pair */
/** @typedef {import('./copyplan.js').Plan} Plan */
/** @typedef {import('./copyplan.js').Sides} Sides */
/** @typedef {'Compare' | 'Copy' | 'Rename'} Mode */

const typingMillis = 300;

/**
 * Returns the state of the choice among the pairs. Nothing is replaced or deleted in the target
 * unless the person has chosen it. A choice ends when the key changes on either side.
 * @param {Mode} mode
 */
function useChoice(mode) {
  const [choices, setChoices] = useState(/** @type {Map<string, boolean>} */ (new Map()));
  const idOf = (/** @type {Pair} */ { from, to, source, target }) =>
    JSON.stringify([from, to, source?.item.mod_revision, target?.item.mod_revision]);
  /** @param {Pair} pair */
  const isAutomatic = ({ kind }) => mode === 'Rename' && (kind === 'create' || kind === 'same');
  /** @param {Pair} pair */
  const mayChoose = (pair) => !isAutomatic(pair) && mayChange(keyScope(pair.to));
  /** @param {Pair} pair */
  function isChosen(pair) {
    if (!mayChoose(pair)) return isAutomatic(pair);
    return choices.get(idOf(pair)) ?? (mode === 'Copy' && pair.kind === 'create');
  }
  /** @param {Pair[]} pairs @param {boolean} chosen */
  function onChoose(pairs, chosen) {
    const next = new Map(choices);
    for (const pair of pairs) next.set(idOf(pair), chosen);
    setChoices(next);
  }
  return { isChosen, mayChoose, onChoose };
}

/**
 * Returns the command with the same result. None takes only a part of the differences.
 * @param {Sides} sides @param {Pair[]} pairs @param {Pair[]} chosen @param {boolean} move
 * @param {Bytes | undefined} message
 */
function commandOf({ source, target, prefix }, pairs, chosen, move, message) {
  const command = move ? 'mv' : 'cp';
  if (chosen.length === 0) return concord(command, [source, target], { prefix, 'dry-run': true });
  const deletes = chosen.some(({ kind }) => kind === 'delete');
  const covered = pairs.filter(({ kind }) => (kind === 'delete' ? deletes : move || kind !== 'same'));
  const yes = chosen.some(({ kind }) => kind === 'update');
  return covered.length === chosen.length ? concord(command, [source, target], { prefix, delete: deletes, yes, message }) : undefined;
}

/**
 * Returns why the chosen change is not possible, or ''.
 * @param {Plan} plan
 * @param {Pair[]} chosen
 * @param {boolean} move
 */
function refusalOf(plan, chosen, move) {
  const forbidden = writesOf(chosen, move).find(({ key }) => !mayChange(keyScope(key)));
  if (forbidden) return `You may not change the key ${show(forbidden.key)}.`;
  const replacements = (/** @type {Pair[]} */ pairs) => pairs.filter(({ kind }) => kind === 'update').length;
  if (move && replacements(chosen) < replacements(plan.pairs)) return 'The target has different values. Select them to replace them.';
  return excessOf(plan, chosen);
}

/** @param {{chosen: Pair[], move: boolean}} props */
function Effects({ chosen, move }) {
  const where = (/** @type {(pair: Pair) => unknown} */ test) => chosen.filter(test).map(({ to }) => to);
  return html`
    ${move && chosen.length > 0 && html`
      <p>The old ${chosen.length > 1 ? 'names are' : 'name is'} deleted. Programs do not follow a rename.</p>`}
    <${KeyWarning} text="The expiry of the source also applies to" keys=${where(({ source }) => source?.item.ttl_ms)} />
    <${KeyWarning} text="This removes the TTL of"
      keys=${where(({ source, target }) => source && !source.item.ttl_ms && target?.item.ttl_ms)} />
    <${KeyWarning} text="The source is a secret key, but the history will display the value of"
      keys=${where(({ from, to, source }) => source && isMarked(from) && !isMarked(to))} />
    <${Affected} keys=${writesOf(chosen, move).map(({ key }) => key)} />`;
}

/**
 * Returns the label of the button, and the confirmation.
 * @param {Pair[]} chosen
 * @param {boolean} move
 */
function wordsOf(chosen, move) {
  const deleted = chosen.filter(({ kind }) => kind === 'delete').length;
  const keys = count(chosen.length - deleted, 'key');
  const [verb, done] = move ? ['Rename', 'Renamed'] : ['Copy', 'Copied'];
  if (deleted === 0) return { verb: chosen.length > 0 ? `${verb} ${keys}` : verb, done: `${done} ${keys}` };
  return { verb: `${verb} ${keys}, delete ${deleted}`, done: `${done} ${keys}, deleted ${deleted}` };
}

/**
 * Makes the chosen changes, unless a side differs from the shown plan.
 * @param {Sides} sides @param {Plan} shown @param {Pair[]} chosen @param {boolean} move
 * @param {Bytes | undefined} message
 */
async function write(sides, shown, chosen, move, message) {
  const outdated = outdatedPreview();
  // The conditions of a transaction cannot detect a new key in a folder.
  if (stateOf(await compare(sides)) !== stateOf(shown)) throw outdated;
  try {
    await commit(transactionOf(shown, chosen, move), message);
  } catch (error) {
    throw statusOf(error) === 412 ? outdated : error;
  }
}

/** @param {{scope: Scope, mode: Mode, onClose: () => void}} props */
export function CopyKeys({ scope: { name, prefix }, mode, onClose }) {
  const [source, setSource] = useState(name);
  const [typed, setTyped] = useState(mode === 'Compare' ? '' : toText(name) ?? '');
  const sides = { source, target: toBytes(typed), prefix };
  const untouched = typed === '' || sides.target === source;
  const problem = untouched ? '' : problemOf(sides);
  const complete = !untouched && !problem;
  const query = useQuery(async (signal) => {
    await sleep(typingMillis, signal);
    return complete ? compare(sides, signal) : undefined;
  }, [sides]);
  const plan = query.data;
  const move = mode === 'Rename';
  const choice = useChoice(mode);
  const pairs = plan?.pairs ?? [];
  const chosen = pairs.filter((pair) => (move || pair.kind !== 'same') && choice.isChosen(pair));
  const refusal = plan ? refusalOf(plan, chosen, move) : '';
  const schema = useSchemas(() => writesOf(chosen, move), [plan && stateOf(plan), chosen.map(({ to }) => to)]);
  const { message, messageField } = useMessage();
  const { verb, done } = wordsOf(chosen, move);
  async function run() {
    const startedAt = route.value;
    try {
      await write(sides, /** @type {Plan} */ (plan), chosen, move, message);
    } catch (error) {
      query.reload();
      throw error;
    }
    toast(done);
    if (move && route.value === startedAt) go(keysLink(prefix ? { prefix: sides.target } : { key: sides.target }));
  }
  function swap() {
    setSource(sides.target);
    setTyped(toText(source) ?? '');
  }
  /** @param {Plan} loaded */
  const preview = ({ skipped, skippedKeys }) => html`
    <${Differences} pairs=${pairs} ...${choice} /><${Skipped} items=${skipped} total=${skippedKeys} />
    <${Effects} ...${{ chosen, move }} />`;
  const danger = chosen.some(({ kind }) => kind === 'update' || kind === 'delete');
  const equivalent = { concord: complete ? commandOf(sides, pairs, chosen, move, message) : undefined };
  return html`
    <${Confirm} title="${mode} ${prefix ? 'a folder' : 'a key'}" wide disabled=${chosen.length === 0 || Boolean(refusal) || schema.rejected}
      ...${{ verb, danger, run, onClose, equivalent }}>
      <p class="source">
        <span class="grow"><strong>Source</strong> <code>${show(source)}</code></span>
        ${mode === 'Compare' && html`<button type="button" class="small" disabled=${!complete} onClick=${swap}>Swap</button>`}
      </p>
      <${Field} label="Target" class="mono" required placeholder=${prefix ? 'prod/' : ''} value=${typed} onValue=${setTyped}
        problem=${problem} />
      <${NameWarning} name=${typed} prefix=${prefix} />
      ${complete && html`<${Loaded} query=${query}>${preview}<//>`}
      ${refusal && html`<${Notice} tone="warn">${refusal}<//>`}
      ${schema.notice}${chosen.length > 0 && messageField}
    <//>`;
}
