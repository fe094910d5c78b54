// The shards of the node: their state, partitions, queues, journal and memory.

import { EVERY_MS, get } from "./api.js";
import { badge, el, fill, notice, pending } from "./dom.js";
import { bytes, count } from "./format.js";
import { table } from "./table.js";

export function shards() {
  const node = pending("shards");
  const refresh = async () => fill(node, listOf((await get("shards")).shards));
  return { title: "Shards", node, refresh, every_ms: EVERY_MS };
}

function listOf(all) {
  const waiting = (queues) => {
    const busy = Object.entries(queues ?? {}).filter(([, length]) => length > 0);
    return busy.length > 0 ? busy.map(([lane, length]) => `${lane} ${count(length)}`).join(", ") : "none";
  };
  const counter = (name, say) => ({ counters }) => (counters[name] === undefined ? "–" : say(counters[name]));
  const some = (value, say) => (value === undefined ? "–" : say(value));
  const hitRate = ({ cache }) => {
    const reads = cache ? cache.hits + cache.misses : 0;
    return reads > 0 ? `${((100 * cache.hits) / reads).toFixed(1)}%` : "–";
  };
  return [
    all.filter(({ reason }) => reason).map(({ shard, state, reason }) => notice("bad", `Shard ${shard} is ${state}.`, reason)),
    table("Shards", [
      { name: "Shard", kind: "number", of: ({ shard }) => String(shard) },
      { name: "State", of: ({ state }) => badge(state, state === "online" ? "good" : "bad") },
      { name: "Partitions", kind: "number", of: ({ partitions }) => some(partitions, count) },
      { name: "Connections", kind: "number", of: counter("connections", count) },
      { name: "In flight", kind: "number", of: ({ requests_in_flight }) => some(requests_in_flight, count) },
      { name: "Queued", of: ({ queues }) => waiting(queues) },
      { name: "Journal", by: ({ journal }) => journal?.used_bytes, of: ({ journal }) => journal ? [
        el("progress", { max: 1, value: journal.occupancy, "aria-label": "Journal usage" }),
        " ", el("span", { class: "unit" }, bytes(journal.used_bytes)),
        " ", el("span", { class: "unit" }, `of ${bytes(journal.bytes_max)}`)] : "–" },
      { name: "Dirty", kind: "number", by: ({ memory }) => memory?.dirty_bytes, of: ({ memory }) => some(memory?.dirty_bytes, bytes) },
      { name: "Cache", kind: "number", by: ({ memory }) => memory?.cache_bytes, of: ({ memory }) => some(memory?.cache_bytes, bytes) },
      { name: "Cache hit rate", kind: "number", of: hitRate },
      { name: "Written", kind: "number", by: ({ counters }) => counters.payload_bytes, of: counter("payload_bytes", bytes) },
      { name: "Fsyncs", kind: "number", of: counter("journal_syncs", count) },
    ], all),
    el("p", { class: "quiet" }, "A shard is a thread with its own partitions, memory and journal (write-ahead log). Dirty data is safe in the ",
      "journal, but has not been written to a segment yet. Producers are throttled before the journal fills up."),
  ];
}
