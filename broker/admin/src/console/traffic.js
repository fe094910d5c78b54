// The traffic of one topic over time: as sparklines beside its tabs, and as full charts.

import { EVERY_MS, optional } from "./api.js";
import { el } from "./dom.js";
import { byteRate, rate } from "./format.js";
import { Plot, Sparkline, fittingSpan } from "./plot.js";

/** Returns the `node` and `refresh` of the sparklines, which link to the full charts at `href`. */
export function trafficStrip(topic, href) {
  const lines = [new Sparkline("Records in", "records_in_per_s", rate), new Sparkline("In", "bytes_in_per_s", byteRate),
    new Sparkline("Out", "bytes_out_per_s", byteRate, "b")];
  return { node: el("a", { class: "sparklines", href, title: "Open the full charts" }, lines.map(({ node }) => node)), refresh: refresher(topic, lines) };
}

/** Returns the `node` and `refresh` of the full charts. */
export function trafficCharts(topic) {
  const plots = [new Plot("Throughput", { bytes_in_per_s: "in", bytes_out_per_s: "out" }, byteRate, { base: 1024 }),
    new Plot("Records", { records_in_per_s: "in" }, rate)];
  return { node: el("div", { class: "plots" }, plots.map(({ node }) => node)), refresh: refresher(topic, plots) };
}

function refresher(topic, plots) {
  let askedAt = -Infinity;
  return async () => {
    // Some pages refresh much more often than the broker takes samples.
    if (performance.now() - askedAt < EVERY_MS) return;
    askedAt = performance.now();
    const history = await optional("topics", topic, "history");
    plots.forEach((plot) => plot.show(history, fittingSpan(history)));
  };
}
