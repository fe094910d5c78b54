// The internal limits that clients share: how full each one is, and who uses the most of it.

import { EVERY_MS, get } from "./api.js";
import { el, empty, fill, link, notice, pending } from "./dom.js";
import { bytes, count, numbered } from "./format.js";
import { table } from "./table.js";

export function limits() {
  const list = pending("limits");
  const refresh = async () => fill(list, listOf(await get("cluster", "usage")));
  const about = el("p", { class: "quiet" }, "All clients share these limits. When one is reached, whoever uses the most of it is affected first.");
  return { title: "Limits", path: [link("#/cluster", "Cluster"), " / Limits"], node: el("div", {}, about, list), refresh, every_ms: EVERY_MS };
}

function listOf({ tables, missing_nodes: missing }) {
  const amount = (unit, value) => (unit === "bytes" ? bytes(value) : count(value));
  const holding = ({ unit, holders }) => holders.map(({ holder, held }) => `${holder} (${amount(unit, held)})`).join(", ");
  const inUse = tables.filter(({ used }) => used > 0);
  return [
    missing.length > 0 && notice("bad", "This page is incomplete.", `${numbered("Node", missing)} did not respond.`),
    inUse.length === 0 ? empty("Nothing is in use yet.", "A limit is listed once something counts toward it.") : table("Limits", [
      { name: "Resource", of: (row) => row.table },
      { name: "Scope", of: ({ node }) => (node === null ? "cluster" : `node ${node}`) },
      { name: "Used", kind: "number", by: ({ used, limit }) => used / limit, of: ({ unit, used, limit }) =>
        `${amount(unit, used)} of ${amount(unit, limit)}` },
      { name: "Top users", kind: "prose", of: (row) => holding(row) || "–" },
    ], inUse),
  ];
}
