// Line plots and sparklines of the last hour or a part of it, drawn as SVG. They know values and times, but not their
// meaning.

import { el } from "./dom.js";
import { seconds, time } from "./format.js";

const NAMESPACE = "http://www.w3.org/2000/svg";
const HEIGHT = 150;
const MARGIN = { top: 8, right: 10, bottom: 18, left: 76 };
/** The classes for the colours of the lines. */
const KINDS = ["a", "b", "c", "d", "e", "f"];
const SPARKLINE = { width: 100, height: 26 };
/** A line has a gap where this many samples are missing. */
const GAP_SAMPLE_COUNT = 4;

export const LINE_COUNT_MAX = KINDS.length;
export const SPANS_MS = [60_000, 300_000, 900_000, 3_600_000];
/** The periods that a plot picks by itself. There are more of them, so that a new node's plots are not mostly empty. */
const FITTING_SPANS_MS = [...SPANS_MS, 15_000, 30_000, 120_000, 180_000, 1_800_000].sort((a, b) => a - b);

/** Returns the shortest period that has all samples of a history. */
export function fittingSpan(history) {
  const age_ms = history?.samples.length > 0 ? history.samples.at(-1).at_ms - history.samples[0].at_ms : 0;
  return FITTING_SPANS_MS.find((ms) => age_ms <= ms) ?? SPANS_MS.at(-1);
}

/**
 * Returns a history that ends with the current `values`. A page that also shows them as numbers uses this, because the
 * last sample may be many seconds old.
 */
export function withLatest(history, values) {
  if (!history) return null;
  const last = history.samples.at(-1);
  // The browser's clock may differ from the broker's.
  const at_ms = last ? Math.min(Math.max(Date.now(), last.at_ms + 1), last.at_ms + history.every_ms) : Date.now();
  return { ...history, samples: [...history.samples, { ...values, at_ms }] };
}

/** Returns the samples in the last `span_ms` of a history, each with the values of these fields. */
function pointsOf(history, span_ms, keys) {
  const samples = history?.samples.filter(({ at_ms }) => history.samples.at(-1).at_ms - at_ms <= span_ms) ?? [];
  return samples.map((sample, index) => ({
    at: sample.at_ms,
    values: keys.map((key) => sample[key] ?? null),
    isPartial: sample.missing_nodes?.length > 0,
    followsGap: sample.at_ms - samples[index - 1]?.at_ms > GAP_SAMPLE_COUNT * history.every_ms,
  }));
}

/** Returns the shapes of the line through one of the values of each point. */
function shapesOf(points, index, kind, x, y) {
  return runs(points, ({ values }) => values[index] !== null).flatMap((run) => {
    const at = run.map((point) => `${x(point.at).toFixed(1)},${y(point.values[index]).toFixed(1)}`).join(" ");
    // A value between two gaps is a dot.
    if (run.length === 1) return svg("circle", { class: kind, cx: x(run[0].at), cy: y(run[0].values[index]), r: 2 });
    return [svg("polygon", { class: kind, points: `${x(run[0].at)},${y(0)} ${at} ${x(run.at(-1).at)},${y(0)}` }), svg("polyline", { class: kind, points: at })];
  });
}

function svg(name, attributes = {}, text) {
  const node = document.createElementNS(NAMESPACE, name);
  for (const [key, value] of Object.entries(attributes)) node.setAttribute(key, value);
  if (text !== undefined) node.textContent = text;
  return node;
}

/**
 * Returns the next round number whose half is round too. It is round in units of `base`. It is at least
 * `least`, whose half must have a label of its own.
 */
function roundAbove(value, { base, least }) {
  value = Math.max(value, least);
  const scale = base ** Math.floor(Math.log(value) / Math.log(base));
  const rest = value / scale;
  const power = 10 ** Math.floor(Math.log10(rest));
  return [1, 2, 4, 6, 10].find((step) => rest <= step * power * 1.0001) * power * scale;
}

export class Plot {
  #lines;
  #format;
  #axis;
  #frame;
  #values = el("p", { class: "values" });
  #points = [];
  #absent;
  #cursor = svg("line", { class: "cursor", y1: MARGIN.top, y2: HEIGHT - MARGIN.bottom });
  #moment = svg("text", { class: "moment", y: MARGIN.top + 12 });
  /** The distance of the pointer from the left edge; null if it is elsewhere. */
  #pointer = null;
  #span_ms = 3_600_000;

  /**
   * Creates a plot. `lines` maps fields of the samples to their names. `format` turns a value into text, and `absent` is
   * the text for null. `kinds` are the classes for the colours of the lines.
   */
  constructor(title, lines, format, { base = 10, least = 2, absent = "unknown", kinds = KINDS } = {}) {
    this.#lines = Object.entries(lines).map(([key, name], index) => ({ key, name, kind: kinds[index] }));
    this.#absent = absent;
    this.#format = format;
    this.#axis = { base, least };
    this.#frame = el("div", { class: "frame" });
    this.node = el("section", { class: "plot" }, el("h2", {}, title), this.#values, this.#frame);
    new ResizeObserver(() => this.#draw()).observe(this.#frame);
    this.#frame.addEventListener("pointermove", ({ clientX }) => this.#point(clientX - this.#frame.getBoundingClientRect().left));
    this.#frame.addEventListener("pointerleave", () => this.#point(null));
  }

  /** Draws the end of a history, which may be null. A value of null is a gap. Samples that lack nodes are shaded. */
  show(history, span_ms) {
    this.#span_ms = span_ms;
    this.#points = pointsOf(history, span_ms, this.#lines.map(({ key }) => key));
    this.#draw();
  }

  #text(point, index) {
    if (!point || (point.isPartial && point.values[index] === 0)) return "unknown";
    return point.values[index] === null ? this.#absent : this.#format(point.values[index]);
  }

  #scale(width) {
    const newest = this.#points.at(-1)?.at ?? Date.now();
    const largest = Math.max(0, ...this.#points.flatMap(({ values }) => values.filter((value) => value !== null)));
    const top = roundAbove(largest, this.#axis);
    const inner = { width: width - MARGIN.left - MARGIN.right, height: HEIGHT - MARGIN.top - MARGIN.bottom };
    return {
      top,
      newest,
      x: (at) => MARGIN.left + inner.width * (1 - (newest - at) / this.#span_ms),
      y: (value) => MARGIN.top + inner.height * (1 - value / top),
    };
  }

  #draw() {
    const width = this.#frame.clientWidth;
    if (width === 0) return;
    const { x, y, top, newest } = this.#scale(width);
    const said = this.#lines.map(({ name }, index) => `${name} ${this.#text(this.#points.at(-1), index)}`);
    const node = svg("svg", { width, height: HEIGHT, role: "img", "aria-label": `now: ${said.join(", ")}` });

    for (const run of runs(this.#points, ({ isPartial }) => isPartial)) {
      const left = x(run[0].at) - 2;
      node.append(svg("rect", { class: "partial", x: left, y: y(top), width: x(run.at(-1).at) - left, height: y(0) - y(top) }));
    }

    for (const value of [0, top / 2, top]) {
      node.append(svg("line", { class: "grid", x1: MARGIN.left, x2: width - MARGIN.right, y1: y(value), y2: y(value) }));
      const label = value === 0 ? "0" : this.#format(value);
      node.append(svg("text", { x: MARGIN.left - 6, y: y(value) + 4, "text-anchor": "end" }, label));
    }

    const steps = this.#span_ms === SPANS_MS[1] ? 5 : 3;
    for (let step = 0; step <= steps; step += steps === 5 && width < 480 ? 2 : 1) {
      const age_ms = (step * this.#span_ms) / steps;
      const anchor = step === 0 ? "end" : step === steps ? "start" : "middle";
      node.append(svg("text", { x: x(newest - age_ms), y: HEIGHT - 3, "text-anchor": anchor }, step === 0 ? "now" : `−${seconds(age_ms / 1000)}`));
    }

    node.append(...this.#lines.flatMap(({ kind }, index) => shapesOf(this.#points, index, kind, x, y)));
    node.append(this.#cursor, this.#moment);
    this.#frame.replaceChildren(node);
    this.#point(this.#pointer);
  }

  /** Shows the values under the pointer with their time, or else the newest. */
  #point(pointer) {
    const width = this.#frame.clientWidth;
    const { x } = this.#scale(width);
    const distance = ({ at }) => Math.abs(x(at) - (pointer ?? width));
    const point = this.#points.reduce((best, other) => (distance(other) < distance(best) ? other : best), this.#points[0]);
    this.#values.replaceChildren(...this.#lines.map(({ name, kind }, index) =>
      el("span", { class: kind }, el("i", { "aria-hidden": "true" }), `${name} `, el("b", {}, this.#text(point, index)))));

    this.#pointer = pointer;
    if (!this.#frame.classList.toggle("pointed", pointer !== null && point !== undefined)) return;
    this.#cursor.setAttribute("transform", `translate(${x(point.at)})`);
    this.#moment.setAttribute("x", x(point.at) + (pointer > width / 2 ? -56 : 6));
    this.#moment.textContent = time(point.at).slice(11, 19);
  }
}

/** A small plot of one field without axes, beside its name and its newest value. */
export class Sparkline {
  #key;
  #format;
  #kind;
  #value = el("b", {}, "–");
  #drawing = svg("svg", { viewBox: `0 0 ${SPARKLINE.width} ${SPARKLINE.height}`, preserveAspectRatio: "none", "aria-hidden": "true" });

  constructor(name, key, format, kind = KINDS[0]) {
    [this.#key, this.#format, this.#kind] = [key, format, kind];
    this.node = el("span", { class: "sparkline" }, el("span", {}, `${name} `, this.#value), this.#drawing);
  }

  /** Draws the end of a history across the whole width. */
  show(history, span_ms) {
    const points = pointsOf(history, span_ms, [this.#key]);
    const newest = points.at(-1)?.values[0] ?? null;
    this.#value.textContent = newest === null ? "unknown" : this.#format(newest);

    const top = Math.max(1, ...points.map(({ values }) => values[0]));
    const x = (at) => SPARKLINE.width * (1 - (points.at(-1).at - at) / (points.at(-1).at - points[0].at || 1));
    const y = (value) => SPARKLINE.height - 1 - ((SPARKLINE.height - 3) * value) / top;
    this.#drawing.replaceChildren(...shapesOf(points, 0, this.#kind, x, y));
  }
}

/** Returns the runs of neighbouring points that fit. */
function runs(points, fits) {
  const found = [[]];
  for (const point of points) {
    if (point.followsGap || !fits(point)) found.push([]);
    if (fits(point)) found.at(-1).push(point);
  }
  return found.filter((run) => run.length > 0);
}
