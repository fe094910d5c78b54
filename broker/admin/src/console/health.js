// The health of the cluster and of its parts. However much has failed, a page has one banner for it.

import { sentence } from "./api.js";
import { badge, el, fill, link, notice, withCode } from "./dom.js";
import { counted } from "./format.js";

/** Returns the `node` of a banner with the summary, and `show`, which fills it. Its findings stay unfolded meanwhile. */
export function healthBanner() {
  const node = el("div");
  const summary = el("summary");
  const list = el("ul");
  const details = el("details", { id: "health-summary" }, summary, list);

  const show = ({ is_healthy, summary: text, problems, warnings }) => {
    const findings = [...problems, ...warnings];
    if (findings.length === 0) return fill(node, notice("good", sentence(text)));

    const counts = [problems.length > 0 && counted(problems.length, "problem"), warnings.length > 0 && counted(warnings.length, "warning")];
    details.className = `notice ${is_healthy ? "busy" : "bad"}`;
    fill(summary, el("strong", { role: "status" }, sentence(is_healthy ? warnings[0].what : text)), " ",
      el("span", { class: "more" }, `Show ${counts.filter(Boolean).join(" and ")}`));
    fill(list, findings.map(({ what, advice }) => el("li", {}, el("strong", {}, sentence(what)), " ", withCode(sentence(advice)))));
    fill(node, details);
  };
  return { node, show };
}

/** Updates the health at the top of every page. Pages with a banner call this too, so that the two agree. */
export function showHeaderHealth({ nodes: [node], health }) {
  const word = node.phase !== "serving" ? node.phase : health.is_healthy ? "healthy" : "unhealthy";
  const warning = health.warnings.length > 0 && [" ", badge(counted(health.warnings.length, "warning"), "busy")];
  fill(document.getElementById("state"), link("#/cluster", [badge(word, word === "healthy" ? "good" : "bad"), warning]),
    ` node ${node.node} · v${node.version}`);
}

/** Returns the banner for the part of the cluster that a response lacks, if it lacks one. */
export function missingPart(missing) {
  return missing && notice("bad", "This page is incomplete.", sentence(missing.message));
}

/** Returns the state of a node or of a topic as a badge. */
export function healthBadge(state) {
  return badge(state, { up: "good", online: "good", "in sync": "good", behind: "busy", restoring: "busy", "under-replicated": "busy", "one replica": "" }[state] ?? "bad");
}
