// Line charts, drawn by uPlot: live ones that collect their own samples, and ones of the history.
import { h } from "./dom.js";
import { clock, moment } from "./format.js";

export const LIVE_S = 300;
const WINDOW_MIN_S = 60;
const GAP_S = 6;
const HEIGHT = 176;
const ZOOM_MIN_MS = 20_000;

const cssValue = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();
const decade = (value, round) => 10 ** round(Math.log10(value));

function decades(plot, axis, min, max) {
  return Array.from({ length: Math.round(Math.log10(max / min)) + 1 }, (_, i) => min * 10 ** i);
}

class Chart {
  #plot = null;
  #signature = "";

  // A logarithmic scale keeps normal values readable beside a spike.
  constructor(name, format, { logarithmic = false } = {}) {
    Object.assign(this, { name, format, logarithmic });
  }

  // Returns the element that plot() fills once it is in the page.
  placeholder() {
    return h("div.chart", { id: `chart-${this.name}`, "data-keep": true });
  }

  // `times` are in seconds. Each line is {label, colour, values, fill, dash}; null values are gaps.
  plot(times, lines) {
    const parent = document.getElementById(`chart-${this.name}`);
    if (!parent) return;
    const data = [times, ...lines.map(({ values }) => values)];
    const signature = [parent.clientWidth, cssValue("--text"), lines.map(({ label }) => label)].join();
    if (signature === this.#signature && parent.firstChild) return this.#plot.setData(data);
    this.#signature = signature;
    this.#plot?.destroy();
    this.#plot = new uPlot(this.options(parent.clientWidth, lines), data, parent);
  }

  options(width, lines) {
    const axis = { stroke: cssValue("--muted"), font: `11px ${cssValue("--sans")}`, ticks: { show: false } };
    return {
      width, height: HEIGHT, padding: [8, 24, 0, 0],
      cursor: { y: false, drag: { x: false, y: false } },
      scales: {
        x: { range: (_, min, max) => [Math.min(min, max - WINDOW_MIN_S), max] },
        y: this.logarithmic
          ? { distr: 3, range: (_, min, max) => [decade(min ?? 100, Math.floor), decade(1.01 * (max ?? 1000), Math.ceil)] }
          : { range: (_, min, max) => [0, max * 1.15 || 4] },
      },
      axes: [
        { ...axis, size: 28, space: 90, grid: { show: false }, values: (_, times) => times.map((s) => clock(s * 1000)) },
        { ...axis, size: 60, space: 36, grid: { stroke: cssValue("--line"), width: 1 },
          ...(this.logarithmic && { splits: decades, filter: (_, values) => values }),
          values: (_, values) => values.map((value) => (value ? this.format(value) : "0")) },
      ],
      series: [{}, ...lines.map((line) => this.#line(line))],
    };
  }

  // The legend shows the value under the pointer, or else what restingText returns.
  #line({ label, colour, fill, dash }) {
    const value = (plot, hovered, series, index) => (index === null ? this.restingText(plot.data[series]) : this.text(hovered));
    return { label, dash, value, stroke: cssValue(colour), width: fill ? 2 : 1.5,
      fill: fill ? `${cssValue(colour)}14` : undefined, points: { show: false } };
  }

  text(value) {
    return typeof value === "number" ? this.format(value) : "–";
  }
}

// A live chart starts with recorded samples, and then collects its own.
export class LiveChart extends Chart {
  #samples = []; // [time in seconds, {line label: value}]
  #lines = [];

  // Adds a sample. Each of `lines` is {label, colour, value, fill, dash}. The line has a gap for a
  // null value, and for any time in which no samples arrived.
  add(lines) {
    const now = Date.now() / 1000, last = this.#samples.at(-1)?.[0] ?? -Infinity;
    this.#lines = lines;
    if (now - last < 0.5) return;
    this.#samples = this.#samples.filter(([time]) => now - time <= LIVE_S);
    if (this.#samples.length && now - last > GAP_S) this.#samples.push([last + 1, {}]);
    this.#samples.push([now, Object.fromEntries(lines.map(({ label, value }) => [label, value]))]);
  }

  // Inserts those of `samples` that are older than the chart's first measurement.
  prepend(samples) {
    const fromFirstValue = (all) => {
      const first = all.findIndex(([, values]) => Object.values(values).some(Number.isFinite));
      return first < 0 ? [] : all.slice(first);
    };
    const live = fromFirstValue(this.#samples), begins = live[0]?.[0] ?? Date.now() / 1000;
    this.#samples = [...fromFirstValue(samples).filter(([time]) => time < begins), ...live];
  }

  draw() {
    if (!this.#samples.length || !this.#lines.length) return;
    this.plot(this.#samples.map(([time]) => time),
      this.#lines.map((line) => ({ ...line, values: this.#samples.map(([, values]) => values[line.label] ?? null) })));
  }

  restingText(values) {
    return this.text(values.at(-1));
  }
}

// Labels an axis with as much of the date and time as its ticks need.
function timeLabel(ms, stepS) {
  const date = new Date(ms), midnight = date.getHours() + date.getMinutes() + date.getSeconds() === 0;
  if (midnight) return date.toLocaleDateString("en-GB", { day: "numeric", month: "short" });
  return stepS < 60 ? clock(ms) : clock(ms).slice(0, 5);
}

export class HistoryChart extends Chart {
  #range;
  #bands = [];
  #onzoom;
  #extreme;

  // `onzoom` receives the {from, to} that the user has selected, in Unix ms. The legend shows each
  // line's `extreme`, which is "max" or "min".
  constructor(name, format, options) {
    super(name, format, options);
    this.#onzoom = options.onzoom;
    this.#extreme = options.extreme ?? "max";
  }

  // Each line has one value per step of `range`. Each of `bands` is a {from_ms, to_ms, colour}.
  show(range, lines, bands) {
    this.#range = range;
    this.#bands = bands;
    this.plot(lines[0].values.map((_, i) => (range.from_ms + (i + 0.5) * range.step_ms) / 1000), lines);
  }

  options(width, lines) {
    const options = super.options(width, lines);
    options.scales.x.range = () => [this.#range.from_ms / 1000, this.#range.to_ms / 1000];
    options.axes[0].values = (plot, times, axis, space, stepS) => times.map((s) => timeLabel(s * 1000, stepS));
    options.cursor = { y: false, drag: { x: true, y: false, setScale: false } };
    options.series[0] = { label: "Time", value: (plot, s) => (s ? moment(s * 1000) : "") };
    // A value without neighbours has no line, so it gets a dot.
    for (const series of options.series.slice(1))
      series.points = { show: false, size: 4, fill: series.stroke, filter: ({ data }, line) =>
        data[line].flatMap((value, i, all) => (value !== null && (all[i - 1] ?? all[i + 1] ?? null) === null ? [i] : [])) };
    return { ...options, class: "recorded",
      hooks: { drawAxes: [(plot) => this.#drawBands(plot)], setSelect: [(plot) => this.#zoom(plot)] } };
  }

  restingText(values) {
    const known = values.filter((value) => value !== null);
    return known.length ? `${this.#extreme} ${this.format(Math[this.#extreme](...known))}` : "–";
  }

  // The bands of one colour form one path, so that they are no darker where they overlap.
  #drawBands(plot) {
    const { ctx, bbox } = plot;
    const x = (ms) => Math.min(Math.max(plot.valToPos(ms / 1000, "x", true), bbox.left), bbox.left + bbox.width);
    ctx.save();
    for (const colour of new Set(this.#bands.map((band) => band.colour))) {
      const path = new Path2D();
      for (const { from_ms, to_ms } of this.#bands.filter((band) => band.colour === colour))
        path.rect(x(from_ms), bbox.top, Math.max(x(to_ms) - x(from_ms), 3), bbox.height);
      ctx.fillStyle = `${cssValue(colour)}24`;
      ctx.fill(path);
    }
    ctx.restore();
  }

  #zoom(plot) {
    const { left, width } = plot.select;
    const [from, to] = [left, left + width].map((position) => Math.round(1000 * plot.posToVal(position, "x")));
    if (width > 4) this.#onzoom({ from, to: Math.max(to, from + ZOOM_MIN_MS) });
  }
}
