// Charts, drawn by uPlot. Colours come from the style sheet, so that light and dark are decided in one place.
import { clock, short_count } from './format.js';
import { html, useEffect, useLayoutEffect, useRef, useState } from './lib.js';
import { theme } from './theme_switch.js';
import { useStore } from './use.js';

const HEIGHT = 190;
/** The seconds that may lie between two marks of the time axis. */
const TIME_STEPS = [0.01, 0.1, 0.5, ...[1, 60].flatMap((unit) => [1, 2, 5, 10, 15, 30].map((n) => n * unit)),
  ...[1, 2, 3, 6, 12, 24, 48, 168, 336].map((hours) => hours * 3600)];
const two = (n) => String(n).padStart(2, '0');

function colour_of(element, name) {
  element.style.color = `var(--${name})`;
  const found = getComputedStyle(element).color;
  element.style.color = '';
  return found;
}

/** Marks of the time axis: seconds only where they tell something, the day at its begin. `x` in seconds. */
function time_marks(_, splits, __, ___, step) {
  return splits.map((x) => {
    const d = new Date(x * 1000);
    const midnight = d.getHours() === 0 && d.getMinutes() === 0 && d.getSeconds() === 0;
    if (step >= 86400 || midnight) return `${two(d.getMonth() + 1)}-${two(d.getDate())}`;
    if (step < 1) return `${two(d.getMinutes())}:${two(d.getSeconds())}.${String(d.getMilliseconds()).padStart(3, '0')}`;
    return `${two(d.getHours())}:${two(d.getMinutes())}` + (step < 60 ? `:${two(d.getSeconds())}` : '');
  });
}

/** The marks of the value axis: from 0 past `high`, in at most five steps of 1, 2 or 5 times a power of ten. */
export function value_marks(high, whole) {
  const least = Math.max((high > 0 ? high : 1) / 5, whole ? 1 : 0.01);
  const power = 10 ** Math.floor(Math.log10(least));
  const step = [1, 2, 5, 10].map((n) => n * power).find((n) => n >= least);
  const steps = Math.ceil((high > 0 ? high : 1) / step - 1e-9);
  return Array.from({ length: steps + 1 }, (_, i) => Number((i * step).toPrecision(12)));
}

function options(width, lines, colours, { unit, bars, whole }) {
  let marks = [0, 1];
  const range = (_, __, high) => {
    marks = value_marks(high, whole || bars);
    return [0, marks.at(-1)];
  };
  const axis = { stroke: colours.quiet, grid: { stroke: colours.line, width: 1 }, ticks: { show: false }, font: '12px system-ui' };
  return {
    width,
    height: HEIGHT,
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, points: { size: 6 } },
    scales: { x: { time: true }, y: { range } },
    axes: [
      { ...axis, values: time_marks, incrs: TIME_STEPS, space: 85, size: 30, grid: { show: false } },
      { ...axis, size: 46, splits: () => marks, values: (_, ticks) => ticks.map((v) => short_count(v) + (v === 0 ? '' : unit)) },
    ],
    series: [{}, ...lines.map((line, i) => ({
      label: line.label, stroke: colours.lines[i], width: 1.75, points: { show: false }, spanGaps: false,
      dash: line.dash ? [6, 4] : undefined, fill: whole ? colours.lines[i].replace(')', ', 0.1)') : undefined,
      ...(bars ? { paths: window.uPlot.paths.bars({ size: [0.92, 60], align: 1 }), fill: colours.lines[i], width: 0 } : {}),
    }))],
  };
}

/**
 * times: ms, ascending. lines: [{label, colour, values, dash?, total?}], `colour` a name of the style sheet. `say(v)`: a value
 * as text. `whole`: the values are counts. Below it a legend with the value under the pointer, else the total or the last one.
 */
export function Chart({ title, times, lines, unit = '', say, bars = false, whole = false, none }) {
  const frame = useRef(null);
  const plot = useRef(null);
  const [at, set_at] = useState(null);
  const colours = useStore(theme);
  const names = lines.map((l) => l.label + l.colour).join();
  // Further lines of zeros would only cover the first one.
  const data = [times.map((t) => t / 1000), ...lines.map((l, i) => (i === 0 || l.values.some(Boolean) ? l.values : times.map(() => null)))];
  const latest = useRef(data);
  latest.current = data;
  const enough = times.length > (bars ? 0 : 1);

  useLayoutEffect(() => {
    if (!enough) return undefined;
    const element = frame.current;
    const found = {
      quiet: colour_of(element, 'quiet'), line: colour_of(element, 'line'), lines: lines.map((l) => colour_of(element, l.colour)),
    };
    const made = new window.uPlot({
      ...options(element.clientWidth, lines, found, { unit, bars, whole }),
      hooks: { setCursor: [(u) => set_at(u.cursor.idx ?? null)] },
    }, latest.current, element);
    plot.current = made;
    const watcher = new ResizeObserver(() => {
      if (element.clientWidth > 0 && element.clientWidth !== made.width) made.setSize({ width: element.clientWidth, height: HEIGHT });
    });
    watcher.observe(element);
    return () => {
      watcher.disconnect();
      made.destroy();
      plot.current = null;
    };
  }, [names, colours, enough, unit, bars, whole]);
  useEffect(() => plot.current?.setData(latest.current), [times, ...lines.map((l) => l.values)]);

  const shown = at !== null && at < times.length ? at : times.length - 1;
  const said = (line) => {
    const value = at === null && 'total' in line ? line.total : line.values[shown];
    return value === null || value === undefined ? '–' : say(value);
  };
  const when = enough && at !== null && times[shown] !== undefined ? clock(times[shown]) : '';
  return html`
    <figure class="chart">
      <figcaption><span>${title}</span> <span class="quiet">${when || ('total' in lines[0] && 'with totals below')}</span></figcaption>
      ${enough ? html`<div ref=${frame} class="plot" role="img"
            aria-label="${title}: ${lines.map((l) => `${l.label} ${said(l)}`).join(', ')}"></div>`
        : html`<div class="plot waiting">${none ?? 'The first data will appear in a few seconds.'}</div>`}
      ${!(bars && at === null) && html`<ul class="legend">${lines.map((line) => html`
        <li key=${line.label}><span class="mark ${line.colour} ${line.dash ? 'dash' : ''}"></span>${line.label}
          <b>${enough ? said(line) : '–'}</b></li>`)}</ul>`}
    </figure>`;
}

/** A chart for a row of a table. `layers` are [colour, the API's ..._details], stacked from the bottom. */
export function SmallChart({ layers }) {
  let sums = [];
  const stacked = layers.map(([colour, details]) => [colour, (details?.samples ?? []).filter((s) => s.timestamp >= details.since)])
    .filter(([, samples]) => samples.length > 1 && samples.some((s) => s.sample > 0))
    .map(([colour, samples]) => [colour, sums = samples.map((s, i) => s.sample + (sums[i] ?? 0))]);
  const high = Math.max(10, ...sums);   // A few messages are no mountain.
  const points = (values) => values.map((value, i) => `${100 - 100 * i / (values.length - 1)},${26 - 24 * value / high}`).join(' ');
  return html`
    <svg class="small-chart" viewBox="0 0 100 27" role="img" aria-label="from ${sums.at(-1) ?? 0} to ${sums[0] ?? 0} messages">${stacked.reverse().map(([colour, values]) => html`
      <g key=${colour} class=${colour}><polygon points="100,27 ${points(values)} 0,27" /><polyline points=${points(values)} /></g>`)}</svg>`;
}
