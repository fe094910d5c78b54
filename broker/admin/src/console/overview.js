// The node at a glance: throughput, requests, produce latency and connections.

import { get, metrics } from "./api.js";
import { address, diskUse, verdict } from "./cluster.js";
import { el, facts, field, fill, link, notice, pending, select } from "./dom.js";
import { byteRate, bytes, count, duration, latency, rate } from "./format.js";
import { EVERY_MS, parse, sum } from "./metrics.js";
import { Plot } from "./plot.js";

const SPANS_MS = [300_000, 900_000, 3_600_000];

export function overview() {
  const summary = pending("the cluster");
  const plots = [
    [new Plot("Throughput", [{ name: "in", kind: "a" }, { name: "out", kind: "b" }], byteRate, { base: 1024 }), ["received", "sent"]],
    [new Plot("Requests", [{ name: "requests", kind: "a" }], rate), ["requests"]],
    [new Plot("Produce latency", [{ name: "p50", kind: "a" }, { name: "p99", kind: "b" }], (us) => latency(us / 1e6), { least: 100 }),
      ["p50_us", "p99_us"]],
    [new Plot("Connections", [{ name: "open", kind: "a" }], count), ["connections"]],
  ];
  let samples = [];
  const draw = () => {
    const age = ({ at_ms }) => samples.at(-1).at_ms - at_ms;
    const span_ms = Number(span.value) || (SPANS_MS.find((ms) => samples.every((sample) => age(sample) <= ms)) ?? SPANS_MS.at(-1));
    const shown = samples.filter((sample) => age(sample) <= span_ms);
    for (const [plot, names] of plots) {
      plot.show(shown.map((sample) => ({ at: sample.at_ms, values: names.map((name) => sample[name]) })), span_ms);
    }
  };
  const span = select([["", "all, up to one hour"], ...SPANS_MS.map((ms) => [ms, `last ${ms / 60_000} minutes`])], { onchange: draw });
  const node = el("div", {}, summary, el("div", { class: "bar" }, field("Period", span)),
    el("div", { class: "plots" }, plots.map(([plot]) => plot.node)),
    el("p", { class: "quiet" }, "The plots show this node, which keeps the last hour in memory. Latency is from the first ",
      "byte of a produce request until its acknowledgement."));
  const refresh = async () => {
    const [cluster, history, text] = await Promise.all([get("cluster"), get("history"), metrics()]);
    fill(summary, (!cluster.health.is_well || cluster.health.warnings.length > 0) && verdict(cluster), summaryOf(cluster, parse(text)));
    ({ samples } = history);
    draw();
  };
  return { title: "Overview", node, refresh, every_ms: EVERY_MS };
}

function summaryOf({ cluster_id, topics, partitions, nodes }, families) {
  const [node] = nodes;
  const stored = bytes(sum(families, "ouzel_topic_stored_bytes"));
  const troubled = node.shards.filter((shard) => shard.state !== "online");
  return [
    troubled.map((shard) => notice("bad", `Shard ${shard.shard} is ${shard.state}.`, shard.reason)),
    facts([
      ["Nodes", link("#/cluster", `${nodes.filter(({ live }) => live).length} of ${nodes.length} up`)],
      ["Topics", link("#/topics", count(topics))],
      ["Partitions", count(partitions)],
      ["Stored on this node", stored],
      ["Disk in use", diskUse(node)],
      ["Shards", link("#/shards", count(node.shards.length))],
      ["Memory", bytes(node.counters.rss_bytes ?? 0)],
      ["Up for", duration(node.uptime_ms)],
      ["Kafka", address(node, "kafka")],
      ["Native", address(node, "native")],
      ["Cluster", cluster_id ?? "–"],
    ]),
  ];
}
