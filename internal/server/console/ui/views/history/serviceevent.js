// Says what the change of a key of the registry means.

import { html } from '../../lib/preact.js';
import { field } from '../../core/bytes.js';
import { useQuery } from '../../core/query.js';
import { servicesRoot } from '../../core/rights.js';
import { Badge } from '../../parts/notices.js';
import { readChange } from './data.js';

/**
 * The meanings by the change and by the end of the key after SERVICE/ID.
 * @type {Record<string, [string, Tone] | undefined>}
 */
const meanings = {
  'create ': ['registered', 'good'], 'delete ': ['deregistered', 'plain'], 'create crash/health': ['crashed', 'bad'],
  'update crash/health': ['crashed', 'bad'], 'create maintenance/health': ['disabled', 'plain'],
  'delete maintenance/health': ['enabled', 'good'],
};

/** @type {Record<string, [string, Tone] | undefined>} */
const states = { down: ['went down', 'bad'], up: ['came up', 'good'] };

/** @param {Version | undefined} version */
const stateOf = (version) => /"state":"(\w+)"/.exec(version?.value ?? '')?.[1] ?? '';

/** @param {{change: KeyChange, rev?: number}} props With rev, the change has no values yet. */
function HealthEvent({ change, rev }) {
  const key = field(change, 'key');
  const { data } = useQuery(async (signal) => (rev ? readChange(key, rev, signal) : change), [key, rev]);
  const meaning = stateOf(data?.old) !== stateOf(data?.new) && states[stateOf(data?.new)];
  return meaning && html`<${Badge} tone=${meaning[1]}>${meaning[0]}<//>`;
}

/** @param {{change: KeyChange, rev?: number}} props */
export function ServiceEvent({ change, rev }) {
  const key = field(change, 'key');
  if (!key.startsWith(servicesRoot) || change.expired) return null;
  const end = key.slice(servicesRoot.length).split('/').slice(2).join('/');
  if (end === 'health' && change.new) return html`<${HealthEvent} change=${change} rev=${rev} />`;
  const meaning = meanings[`${change.change} ${end}`];
  return meaning && html`<${Badge} tone=${meaning[1]}>${meaning[0]}<//>`;
}
