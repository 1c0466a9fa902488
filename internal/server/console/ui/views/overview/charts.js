// The load of the member that serves the page.

import { html, useEffect, useLayoutEffect, useRef, useState } from '../../lib/preact.js';
import { get } from '../../core/api.js';
import { dateTime, short, size } from '../../core/format.js';
import { useQuery } from '../../core/query.js';
import { ownMember } from '../../core/session.js';
import { useStore } from '../../core/store.js';
import { theme } from '../../core/theme.js';

/** @typedef {typeof import('../../lib/uplot.js').uPlot} PlotClass */

const height = 112;

/**
 * @typedef {object} ChartSpec
 * @property {string} title
 * @property {(value: number) => string} format
 * @property {[string, (sample: Sample) => number][]} series
 * @property {number} least The lowest upper end of the axis.
 * @property {number[]} [steps] The permitted distances between the labels of the axis.
 */

const bytesAxis = { format: size, least: 1024, steps: Array.from({ length: 45 }, (_, power) => 2 ** power) };

/** @type {ChartSpec[]} */
const charts = [
  {
    title: 'Requests', format: (n) => `${short(n)}/s`, least: 1,
    series: [
      ['Reads', (s) => Math.max(0, s.reads_per_s - s.failed_reads_per_s)],
      ['Writes', (s) => Math.max(0, s.writes_per_s - s.failed_writes_per_s)],
      ['Errors', (s) => s.failed_reads_per_s + s.failed_writes_per_s],
    ],
  },
  {
    title: 'Latency, 99th percentile', format: (us) => `${short(us / 1000)} ms`, least: 1000,
    series: [['Reads', (s) => s.read_p99_us], ['Writes', (s) => s.write_p99_us]],
  },
  { title: 'Memory', ...bytesAxis, series: [['Process', (s) => s.resident_bytes], ['Data', (s) => s.state_bytes]] },
  { title: 'Disk', ...bytesAxis, series: [['Log', (s) => s.log_bytes], ['Snapshot', (s) => s.snapshot_bytes]] },
];

/** @param {number} seconds */
const clock = (seconds) => dateTime(new Date(seconds * 1000)).slice(11);

/**
 * @param {PlotClass} Plot
 * @param {ChartSpec} spec
 * @param {HTMLElement} element
 * @param {(index: number | null) => void} onCursor
 */
function createPlot(Plot, spec, element, onCursor) {
  const style = getComputedStyle(element); // a canvas cannot use the variables of CSS
  const colors = [...element.parentElement?.querySelectorAll('.swatch') ?? []].map((swatch) => getComputedStyle(swatch).backgroundColor);
  const axis = { stroke: style.color, font: `11px ${style.fontFamily}`, ticks: { show: false }, gap: 4 };
  return new Plot({
    width: element.clientWidth, height, padding: [8, 4, 0, 0], legend: { show: false },
    cursor: { y: false, drag: { x: false }, points: { show: false }, sync: { key: 'load' } },
    hooks: { setCursor: [(plot) => onCursor(plot.cursor.idx ?? null)] },
    scales: {
      x: { range: (_, first, last) => [Math.min(first, last - 60), last] },
      y: { range: (_, __, most) => [0, Math.max(most * 1.15, spec.least)] },
    },
    axes: [
      {
        ...axis, size: 20, space: 56, incrs: [60, 120, 300, 600, 900, 1800, 3600], grid: { show: false },
        values: (_, times) => times.map((time) => clock(time).slice(0, 5)),
      },
      {
        ...axis, size: 56, space: 26, ...(spec.steps && { incrs: spec.steps }), grid: { stroke: style.borderTopColor, width: 1 },
        values: (_, values) => values.map((value) => (value === 0 ? '0' : spec.format(value))),
      },
    ],
    series: [{}, ...colors.map((stroke) => ({
      stroke, width: 1.5, fill: stroke.replace('rgb(', 'rgba(').replace(')', ', 0.09)'), points: { show: false },
    }))],
  }, [[], ...colors.map(() => [])], element);
}

/**
 * @param {{Plot?: PlotClass, spec: ChartSpec, samples: Sample[], now: number}} props now is the
 *   time of the response in milliseconds.
 */
function Chart({ Plot, spec, samples, now }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const plot = useRef(/** @type {InstanceType<PlotClass> | null} */ (null));
  const [cursor, setCursor] = useState(/** @type {number | null} */ (null));
  const mode = useStore(theme);
  useLayoutEffect(() => {
    if (!Plot) return undefined;
    const target = /** @type {HTMLElement} */ (element.current);
    const created = (plot.current = createPlot(Plot, spec, target, setCursor));
    const observer = new ResizeObserver(() => created.setSize({ width: target.clientWidth, height }));
    observer.observe(target);
    return () => {
      observer.disconnect();
      created.destroy();
    };
  }, [Plot, mode]);
  const times = samples.map((sample) => (now - sample.age_ms) / 1000);
  useLayoutEffect(() => {
    plot.current?.setData([times, ...spec.series.map(([, valueOf]) => samples.map(valueOf).map((value) => (value < 0 ? null : value)))]);
  }, [Plot, samples, mode]);
  const shown = samples.at(cursor ?? -1);
  return html`
    <figure class="card chart">
      <figcaption>
        <h3>${spec.title}${cursor !== null && shown && html`<span class="muted">${clock(times[cursor])}</span>`}</h3>
        <div class="legend">
          ${spec.series.map(([label, valueOf], i) => html`
            <span><span class="swatch series-${i}"></span>${label} <strong>${shown ? spec.format(valueOf(shown)) : '–'}</strong></span>`)}
        </div>
      </figcaption>
      <div class="plot" ref=${element} aria-hidden="true"></div>
    </figure>`;
}

export function Charts() {
  /** @type {(signal: AbortSignal) => Promise<{samples: Sample[], now: number}>} */
  const load = async (signal) => ({ ...await get('cluster/samples', {}, signal), now: Date.now() });
  const { data, error } = useQuery(load, [], { every: 5000 });
  const [library, setLibrary] = useState(/** @type {{uPlot?: PlotClass}} */ ({}));
  // The status does not wait for the drawing. If the member stops before it has sent the library,
  // the charts show only numbers.
  useEffect(() => void import('../../lib/uplot.js').then(setLibrary, () => undefined), []);
  return html`
    <section>
      <h2 class="section-title">Load <span class="muted">
        Member ${ownMember()?.name}, ${error ? 'outdated' : 'up to one hour'}
      </span></h2>
      <div class="charts">${charts.map((spec) => html`
        <${Chart} Plot=${library.uPlot} spec=${spec} samples=${data?.samples ?? []} now=${data?.now ?? 0} />`)}</div>
    </section>`;
}
