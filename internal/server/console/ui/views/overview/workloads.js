// The health of the services and the queues.

import { html } from '../../lib/preact.js';
import { showText } from '../../core/bytes.js';
import { count, number, rankOf } from '../../core/format.js';
import { readablePrefixes, readsEverything, readsServices } from '../../core/rights.js';
import { link } from '../../core/route.js';
import { Card } from '../../parts/layout.js';
import { Badge, Since, State } from '../../parts/notices.js';
import { queueLink, useQueues } from '../queues/data.js';
import { ownScopes, serviceLink, useServices } from '../services/data.js';

/**
 * @typedef {{name: string, href: string, tone: Tone, state: string, reason?: string, since?:
 *   string}} Failure
 */
/**
 * @typedef {object} Workload
 * @property {string} title
 * @property {'service' | 'queue'} noun
 * @property {Failure[]} failures
 * @property {boolean} [outage] A service has failed completely.
 * @property {string} [unknown] The reason why the health is unknown.
 * @property {string} summary
 * @property {string} fine The text without failures.
 * @property {boolean} partial The permissions of the caller can hide failures.
 */

const maxFailures = 4;

/** @template T @param {T[]} all @param {(one: T) => number} amount */
const sum = (all, amount) => all.reduce((total, one) => total + amount(one), 0);

/** @param {{data: unknown, error: unknown}} query @param {boolean} permitted */
function whyUnknown({ data, error }, permitted) {
  if (!permitted) return 'Unknown: you may not read them.';
  if (error instanceof Error) return `Unknown: ${error.message}`;
  return data ? undefined : 'Loading…';
}

/** @param {import('../services/data.js').JudgedService} service @returns {Failure} */
const serviceFailure = ({ name, tone, health, reason, since }) => ({ name, tone, href: serviceLink(name), state: health, reason, since });

/** @param {import('../queues/data.js').JudgedQueue} queue @returns {Failure} */
const queueFailure = ({ name, tone, problem = '', since, shown, stalled }) =>
  ({ name, tone, href: queueLink(name, shown), state: problem, since, reason: stalled ? 'no worker takes them' : undefined });

/** @param {Workload} workload */
const worstOf = ({ failures }) => rankOf(failures[0]?.tone ?? 'good');

/** Returns the services and the queues, those with the worst failure first. */
export function useWorkloads() {
  const [serviceQuery, queueQuery] = [useServices(), useQueues(5000)];
  const [services, queues] = [serviceQuery.data ?? [], queueQuery.data ?? []];
  const [down, up, instances] = [sum(services, (s) => s.down), sum(services, (s) => s.up), sum(services, (s) => s.instances.length)];
  /** @type {Workload[]} */
  const workloads = [{
    title: 'Services', noun: 'service', unknown: whyUnknown(serviceQuery, readsServices()), partial: Boolean(ownScopes()),
    failures: services.filter(({ tone }) => tone === 'bad' || tone === 'warn').map(serviceFailure),
    outage: services.some((s) => s.up === 0 && s.down > 0),
    summary: instances > 0 ? `${number(down || up)} of ${count(instances, 'instance')} ${down ? 'down' : 'up'}` : '',
    fine: services.length > 0 ? `${count(services.length, 'service')} without failures` : 'No instance is registered',
  }, {
    title: 'Queues', noun: 'queue', unknown: whyUnknown(queueQuery, readablePrefixes().length > 0), partial: !readsEverything(),
    failures: queues.filter(({ tone }) => tone === 'bad').map(queueFailure),
    summary: queues.length > 0 ? `${number(sum(queues, (q) => q.waiting))} waiting, ${number(sum(queues, (q) => q.running))} running` : '',
    fine: queues.length > 0 ? `${count(queues.length, 'queue')} without problems` : 'No jobs',
  }];
  return workloads.sort((a, b) => worstOf(a) - worstOf(b));
}

/** Returns a headline for the failures, or '' without failures. @param {Workload[]} workloads */
export function headlineOf(workloads) {
  const parts = workloads.filter(({ failures }) => failures.length > 0).map(({ failures, noun }) => count(failures.length, noun));
  return parts.length === 0 ? '' : `${parts.join(' and ')} ${sum(workloads, (w) => w.failures.length) === 1 ? 'needs' : 'need'} attention`;
}

/** @param {Workload} workload */
export const WorkloadCard = ({ title, noun, failures, unknown, summary, fine, partial }) => html`
  <${Card} title=${title} note=${!unknown && summary} actions=${!unknown && html`
    ${partial && html`<${Badge}>Only yours<//>`}<a class="small" href=${link(`${noun}s`)} aria-label="Show all ${noun}s">Show all</a>`}>
    <ul class="failures">
      ${(unknown || failures.length === 0) && html`
        <li class="muted"><${State} tone=${unknown || !summary ? 'plain' : 'good'}>${unknown ?? fine}<//></li>`}
      ${failures.slice(0, maxFailures).map(({ name, href, tone, state, reason, since }) => html`
        <li>
          <span class="dot ${tone}"></span><a class="strong cut" href=${href}>${showText(name)}</a>
          <span class="grow cut muted" title=${reason}>${reason}</span>
          ${since && html`<span class="muted small"><${Since} time=${since} /></span>`}<${Badge} tone=${tone}>${state}<//>
        </li>`)}
      ${failures.length > maxFailures && html`
        <li><a href=${link(`${noun}s`)}>and ${count(failures.length - maxFailures, `more ${noun}`)} with failures</a></li>`}
    </ul>
  <//>`;
