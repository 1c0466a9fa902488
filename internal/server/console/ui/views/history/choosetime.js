import { html, useState } from '../../lib/preact.js';
import { memberTime } from '../../core/api.js';
import { dateTime, zonedTime } from '../../core/format.js';
import { parsePastTime } from '../../core/times.js';
import { Confirm, Field } from '../../parts/dialog.js';

/** @type {[string, number][]} */
const presets = [['1 min', 1], ['5 min', 5], ['1 h', 60], ['1 day', 1440], ['7 days', 10080]];

/** Returns the value of an input of the type datetime-local. @param {number} minutes */
const minutesAgo = (minutes) => dateTime(new Date(memberTime() - minutes * 60_000)).replace(' ', 'T');

/**
 * Asks for a past time.
 * @param {{title: string, verb: string, choose: (time: string) => Promise<void>, onClose: () =>
 *   void}} props
 */
export function ChooseTime({ title, verb, choose, onClose }) {
  const [local, setLocal] = useState(() => minutesAgo(5));
  const { time, problem } = parsePastTime(local, memberTime());
  return html`
    <${Confirm} ...${{ title, verb, onClose }} disabled=${!time} run=${async () => time && choose(time.toISOString().replace('.000', ''))}>
      <${Field} label="Time" hint=${time ? zonedTime(time).slice(20) : ''} problem=${problem}
        type="datetime-local" step="1" required value=${local} onValue=${setLocal} />
      <div class="badges">
        ${presets.map(([name, minutes]) => html`
          <button type="button" class="small" onClick=${() => setLocal(minutesAgo(minutes))}>${name} ago</button>`)}
      </div>
    <//>`;
}
