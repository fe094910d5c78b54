// The open transactions of all nodes, the oldest first, and a button that aborts one.

import { EVERY_MS, change, get } from "./api.js";
import { badge, el, empty, failure, fill, link, notice, pending } from "./dom.js";
import { counted, duration } from "./format.js";
import { missingPart } from "./health.js";
import { mayOnCluster } from "./permissions.js";
import { table } from "./table.js";
import { topicHash } from "./topics.js";

export function transactions() {
  const shown = pending("the transactions");
  const said = el("div", { "aria-live": "polite" });
  const refresh = async () => fill(shown, listOf(await get("transactions"), aborter));
  const abort = async (id) => {
    const { aborted, state } = await change("POST", ["transactions", id, "abort"]);
    // The page repeats a refresh that fails.
    await refresh().catch(() => {});
    if (state === "PrepareCommit") return notice("", `The transaction of ${id} is already committing, and cannot be aborted.`);
    if (state === "PrepareAbort") return notice("", `The abort of ${id} is decided.`, "It ends when its partitions have leaders.");
    return aborted ? notice("good", `Aborted: the transaction of ${id}.`) : notice("", `The transaction of ${id} had ended already.`);
  };
  const aborter = (id) => {
    const onclick = async () => {
      if (!confirm(`Abort the open transaction of ${id}? Its records and offsets are discarded, and its producer is fenced.`)) return;
      fill(said, await abort(id).catch(failure));
    };
    return mayOnCluster("alter") && el("button", { class: "small", "aria-label": `Abort ${id}`, "data-key": `abort ${id}`, onclick }, "Abort");
  };
  return { title: "Open transactions", node: el("div", {}, said, shown), refresh, every_ms: EVERY_MS };
}

function listOf({ transactions: all, left_out, missing }, aborter) {
  const note = left_out > 0
    && notice("", `The list lacks ${counted(left_out, "transaction")}.`, "There are too many.");
  if (all.length === 0) {
    return missingPart(missing) || note || empty("No transaction is open.", "An open transaction holds back the consumers of committed records in its partitions.");
  }
  return [
    missingPart(missing),
    table("Open transactions", [
      { name: "Transactional id", kind: "name", of: ({ transactional_id }) => transactional_id },
      { name: "State", of: ({ state }) => badge(state, "busy") },
      { name: "Open for", kind: "number", by: ({ open_for_ms }) => open_for_ms,
        of: ({ open_for_ms }) => (open_for_ms === null ? "–" : duration(open_for_ms)) },
      { name: "Timeout", kind: "number", by: ({ timeout_ms }) => timeout_ms, of: ({ timeout_ms }) => duration(timeout_ms) },
      { name: "Partitions", of: ({ partitions }) => partitionsOf(partitions) },
      { name: "Producer id", kind: "number", of: ({ producer_id }) => String(producer_id) },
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
