// The open transactions of all nodes, the oldest first, and a button that aborts one.

import { EVERY_MS, change, get } from "./api.js";
import { badge, el, empty, failure, fill, link, notice, pending } from "./dom.js";
import { counted, duration, seconds } from "./format.js";
import { missingPart } from "./health.js";
import { mayOnCluster } from "./permissions.js";
import { table } from "./table.js";
import { topicHash } from "./topics.js";

export function transactions() {
  const shown = pending("transactions");
  const said = el("div", { "aria-live": "polite" });
  const refresh = async () => fill(shown, listOf(await get("transactions"), aborter));
  const abort = async (id) => {
    const { aborted, state } = await change("POST", ["transactions", id, "abort"]);
    // The page repeats a refresh that fails.
    await refresh().catch(() => {});
    if (state === "PrepareCommit") return notice("", `Transaction ${id} is already committing, so it cannot be aborted.`);
    if (state === "PrepareAbort") return notice("", `Transaction ${id} is being aborted.`, "The abort will complete once all of its partitions have a leader.");
    return aborted ? notice("good", `Aborted transaction ${id}.`) : notice("", `Transaction ${id} has already ended.`);
  };
  const aborter = (id) => {
    const onclick = async () => {
      if (!confirm(`Abort transaction ${id}? This discards its records and offsets, and fences its producer.`)) return;
      fill(said, await abort(id).catch(failure));
    };
    return mayOnCluster("alter") && el("button", { class: "small", "aria-label": `Abort ${id}`, "data-key": `abort ${id}`, onclick }, "Abort");
  };
  return { title: "Open transactions", node: el("div", {}, said, shown), refresh, every_ms: EVERY_MS };
}

function listOf({ transactions: all, left_out, missing }, aborter) {
  const note = left_out > 0
    && notice("", `${counted(left_out, "more transaction")} not shown.`, "There are too many to list.");
  if (all.length === 0) {
    return missingPart(missing) || note || empty("There are no open transactions.", "Look here if a read_committed consumer is stuck, because it cannot read past an open transaction.");
  }
  return [
    missingPart(missing),
    table("Open transactions", [
      { name: "Transactional ID", kind: "name", of: ({ transactional_id }) => transactional_id },
      { name: "State", of: ({ state }) => badge(state, "busy") },
      { name: "Open for", kind: "number", by: ({ open_for_ms }) => open_for_ms,
        of: ({ open_for_ms }) => (open_for_ms === null ? "–" : duration(open_for_ms)) },
      { name: "Timeout", kind: "number", by: ({ timeout_ms }) => timeout_ms, of: ({ timeout_ms }) => seconds(timeout_ms / 1000) },
      { name: "Partitions", of: ({ partitions }) => partitionsOf(partitions) },
      { name: "Producer ID", kind: "number", of: ({ producer_id }) => String(producer_id) },
      { name: "Epoch", kind: "number", of: ({ epoch }) => String(epoch) },
      { name: "Action", kind: "action", of: ({ transactional_id, state }) => state === "Ongoing" && aborter(transactional_id) },
    ], all),
    note,
  ];
}

/** Returns each topic with its numbers. The partitions are sorted by topic. */
function partitionsOf(partitions) {
  return partitions.map(({ topic, partition }, index) => (partitions[index - 1]?.topic === topic
    ? `, ${partition}` : [index > 0 && "; ", link(topicHash(topic), topic), ` ${partition}`]));
}
