// Consumer groups of all nodes and their lag: all groups, the groups of one topic, and one group.

import { get } from "./api.js";
import { badge, command, el, empty, facts, fill, link, notice, pending } from "./dom.js";
import { count } from "./format.js";
import { deletion } from "./forms.js";
import { EVERY_MS } from "./metrics.js";
import { resetPanel } from "./reset.js";
import { table } from "./table.js";
import { topicHash, topicPage } from "./topics.js";

function groupHash(name) {
  return `#/groups/${encodeURIComponent(name)}`;
}

function stateBadge(state) {
  const kind = { Stable: "good", Empty: "", Dead: "bad" }[state] ?? "busy";
  return badge(state, kind);
}

export function groups() {
  const node = pending("the groups");
  const refresh = async () => fill(node, listOf(await get("cluster", "groups"), "There are no groups yet.", "orders"));
  return { title: "Groups", node, refresh, every_ms: EVERY_MS };
}

export function readers(topic) {
  const node = pending("the groups");
  const refresh = async () => fill(node, listOf(await get("topics", topic, "groups"), "No group reads this topic.", topic));
  return topicPage(topic, "Groups", refresh, node);
}

function links(names, hash) {
  return names.map((name, index) => [index > 0 && ", ", link(hash(name), name)]);
}

function listOf({ groups: all, complete }, none, example) {
  const notes = [
    !complete && notice("", "Some groups may be missing.", "A coordinator is loading or does not respond, or there are too many groups."),
  ];
  if (all.length === 0) {
    return notes.some(Boolean) ? notes : empty(none, "Consume in a group: ", command(`ouzel consume ${example} --group readers`));
  }
  return [
    table("Groups", [
      { name: "Group", of: ({ group: name }) => link(groupHash(name), name) },
      { name: "State", of: ({ state }) => stateBadge(state) },
      { name: "Members", kind: "number", of: ({ members }) => count(members) },
      { name: "Lag", kind: "number", of: ({ lag }) => (lag === null ? "–" : count(lag)) },
      { name: "Topics", of: ({ topics, topics_left_out: more }) => [links(topics, topicHash), more > 0 && ` and ${count(more)} more`] },
      { name: "Kind", of: ({ kind, protocol_type }) => (protocol_type && protocol_type !== "consumer" ? `${kind}, ${protocol_type}` : kind) },
    ], all),
    notes,
  ];
}

export function group(name) {
  const shown = pending(name);
  const refresh = async () => fill(shown, described(await get("groups", name)));
  const node = el("div", {}, shown, resetPanel(name, refresh),
    deletion("group", name, "All committed offsets of the group are deleted. Stop its members first."));
  return { title: name, path: [link("#/groups", "Groups"), ` / ${name}`], node, refresh, every_ms: EVERY_MS };
}

function described(shown) {
  const { state, kind, assignor, epoch, members, offsets } = shown;
  const known = offsets.filter(({ lag }) => lag !== null);
  const total = known.reduce((sum, { lag }) => sum + lag, 0);
  const isPartial = offsets.some(({ end_offset }) => end_offset === null);
  const numbers = (assigned) => assigned.map(({ topic, partitions }) => `${topic} ${partitions.join(", ")}`).join("; ") || "none";
  return [
    isPartial && notice("bad", "The lag is not known for all partitions.", "A partition without an end offset is offline or deleted."),
    facts([
      ["State", stateBadge(state)],
      ["Lag", el("span", { class: "total-lag" }, known.length > 0 ? `${isPartial ? "at least " : ""}${count(total)}` : "–")],
      ["Members", count(members.length)],
      ["Kind", kind],
      ["Assignor", assignor || "–"],
      ["Epoch", String(epoch ?? "–")],
    ]),
    el("h2", {}, "Lag"),
    offsets.length === 0 ? empty("Nothing is committed yet.", "A group's lag begins with its first commit.")
      : table("Lag", [
        { name: "Topic", of: ({ topic }) => link(topicHash(topic), topic) },
        { name: "Partition", kind: "number", of: ({ partition }) => String(partition) },
        { name: "Committed", kind: "number", of: ({ committed_offset }) => (committed_offset === null ? "–" : count(committed_offset)) },
        { name: "End", kind: "number", of: ({ end_offset }) => (end_offset === null ? "–" : count(end_offset)) },
        { name: "Lag", kind: "number", of: ({ lag }) => (lag === null ? "–" : count(lag)) },
        { name: "Member", of: ({ member }) => (member === null ? "–" : el("code", {}, member)) },
      ], offsets),
    el("h2", {}, "Members"),
    members.length === 0 ? empty("The group has no members.", "Offsets are kept; a new member resumes from them.")
      : table("Members", [
        { name: "Client", of: ({ client }) => client || "–" },
        { name: "Member", of: ({ member }) => el("code", {}, member) },
        { name: "Host", of: ({ host }) => host || "–" },
        { name: "Assigned", of: ({ assignment }) => numbers(assignment) },
      ], members),
  ];
}
