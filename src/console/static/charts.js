// Live line charts, drawn by uPlot. The history exists only in this page.
import { h } from "./dom.js";
import { clock } from "./format.js";

const HISTORY_S = 300;
const WINDOW_MIN_S = 60;
const GAP_S = 6;
const HEIGHT = 176;

const cssValue = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();
const decade = (value, round) => 10 ** round(Math.log10(value));

function decades(plot, axis, min, max) {
  return Array.from({ length: Math.round(Math.log10(max / min)) + 1 }, (_, i) => min * 10 ** i);
}

export class Chart {
  #samples = []; // [time in seconds, {series label: value}]
  #series = [];
  #plot = null;
  #signature = "";

  // A logarithmic scale keeps normal values readable beside a spike.
  constructor(name, format, { logarithmic = false } = {}) {
    this.logarithmic = logarithmic;
    this.name = name;
    this.format = format;
  }

  // Adds a sample. Each of `series` is {label, colour, value, fill, dash}. The line has a gap for a
  // null value, and for any time in which no samples arrived.
  add(series) {
    const now = Date.now() / 1000, last = this.#samples.at(-1)?.[0] ?? -Infinity;
    if (now - last < 0.5) return;
    this.#samples = this.#samples.filter(([time]) => now - time <= HISTORY_S);
    if (this.#samples.length && now - last > GAP_S) this.#samples.push([last + 1, {}]);
    this.#samples.push([now, Object.fromEntries(series.map(({ label, value }) => [label, value]))]);
    this.#series = series;
  }

  // Returns the element that draw() fills once it is in the page.
  placeholder() {
    return h("div.chart", { id: `chart-${this.name}`, "data-keep": true });
  }

  draw() {
    const parent = document.getElementById(`chart-${this.name}`);
    if (!parent || !this.#samples.length) return;
    const data = [this.#samples.map(([time]) => time),
      ...this.#series.map(({ label }) => this.#samples.map(([, values]) => values[label] ?? null))];
    const signature = [parent.clientWidth, cssValue("--text"), this.#series.map((s) => s.label)].join();
    if (signature === this.#signature && parent.firstChild) return this.#plot.setData(data);
    this.#signature = signature;
    this.#plot?.destroy();
    this.#plot = new uPlot(this.#options(parent.clientWidth), data, parent);
  }

  #options(width) {
    const axis = { stroke: cssValue("--muted"), font: `11px ${cssValue("--sans")}`, ticks: { show: false } };
    return {
      width, height: HEIGHT, padding: [8, 24, 0, 0],
      cursor: { y: false, drag: { x: false, y: false } },
      scales: {
        x: { range: (_, min, max) => [Math.min(min, max - WINDOW_MIN_S), max] },
        y: this.logarithmic
          ? { distr: 3, range: (_, min, max) => [decade(min ?? 100, Math.floor), decade(1.01 * (max ?? 1000), Math.ceil)] }
          : { range: (_, min, max) => [0, Math.max(max * 1.15, 4)] },
      },
      axes: [
        { ...axis, size: 28, space: 90, grid: { show: false }, values: (_, times) => times.map((s) => clock(s * 1000)) },
        { ...axis, size: 56, space: 36, grid: { stroke: cssValue("--line"), width: 1 },
          ...(this.logarithmic && { splits: decades, filter: (_, values) => values }),
          values: (_, values) => values.map((value) => (value ? this.format(value) : "0")) },
      ],
      series: [{}, ...this.#series.map((series) => this.#line(series))],
    };
  }

  // The legend shows the value under the pointer, or else the newest one.
  #line({ label, colour, fill, dash }) {
    const value = (plot, hovered, series, index) => {
      const shown = index === null ? plot.data[series].at(-1) : hovered;
      return typeof shown === "number" ? this.format(shown) : "–";
    };
    return { label, dash, value, stroke: cssValue(colour), width: fill ? 2 : 1.5,
      fill: fill ? `${cssValue(colour)}14` : undefined, points: { show: false } };
  }
}
