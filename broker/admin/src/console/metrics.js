// The sizes and rates of topics. Reads /metrics, and computes rates from two neighbouring samples.

import { metrics } from "./api.js";

export const EVERY_MS = 2000;

/** Parses Prometheus' text format. Returns the samples by name, each with its labels and its value. */
export function parse(text) {
  const families = new Map();
  for (const line of text.split("\n")) {
    if (line === "" || line.startsWith("#")) continue;
    const match = /^([a-zA-Z0-9_:]+)(?:\{(.*)\})? (\S+)/.exec(line);
    if (!match) continue;
    const [, name, labels, value] = match;
    if (!families.has(name)) families.set(name, []);
    families.get(name).push({ labels: labelsOf(labels ?? ""), value: value === "+Inf" ? Infinity : Number(value) });
  }
  return families;
}

function labelsOf(text) {
  const labels = {};
  for (const [, name, value] of text.matchAll(/([a-zA-Z0-9_]+)="((?:[^"\\]|\\.)*)"/g)) {
    labels[name] = value.replaceAll(/\\(.)/g, (_, escaped) => (escaped === "n" ? "\n" : escaped));
  }
  return labels;
}

export function sum(families, name, fits = () => true) {
  return (families.get(name) ?? []).filter(({ labels }) => fits(labels)).reduce((total, { value }) => total + value, 0);
}

/** Returns the sum of a metric for each value of one label. */
function by(families, name, label) {
  const found = new Map();
  for (const { labels, value } of families.get(name) ?? []) {
    found.set(labels[label], (found.get(labels[label]) ?? 0) + value);
  }
  return found;
}

/** Returns a function that reads the sizes of topics, and their rates since its last call. */
export function topicSampler() {
  let before = null;
  return async () => {
    const families = parse(await metrics());
    const now = { at: Date.now(), families, started: sum(families, "process_start_time_seconds") };
    const seconds = before?.started === now.started ? (now.at - before.at) / 1000 : null;
    const rates = topicRates(families, seconds ? before.families : null, seconds);
    before = now;
    return rates;
  };
}

function topicRates(families, earlier, seconds) {
  const [read, written] = ["ouzel_topic_bytes_out_total", "ouzel_topic_bytes_in_total"].map((name) => {
    const before = earlier ? by(earlier, name, "topic") : new Map();
    const rate = ([topic, value]) => [topic, seconds ? Math.max(0, value - (before.get(topic) ?? 0)) / seconds : null];
    return new Map([...by(families, name, "topic")].map(rate));
  });
  return { read, written, stored: by(families, "ouzel_topic_stored_bytes", "topic") };
}
