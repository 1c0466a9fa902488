/**
 * Answers whether the cluster is healthy.
 * @param {Status} status @param {unknown} outage The error that has made the status outdated.
 * @returns {{tone: Tone, word: string}}
 */
export function verdict({ health, alarms }, outage) {
  if (outage) return { tone: 'bad', word: 'Unknown' };
  if (!health.serving) return { tone: 'bad', word: 'Unavailable' };
  const flawed = health.voters_up < health.voters || health.notes.length > 0 || alarms.length > 0;
  return flawed ? { tone: 'warn', word: 'Needs attention' } : { tone: 'good', word: 'Healthy' };
}
