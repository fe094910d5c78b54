// The groups of all nodes, with their lag and their jobs: all groups, the groups of one topic, and one group.

import { EVERY_MS, get, optional } from "./api.js";
import { deadLetters } from "./dead_letters.js";
import { atLeast, badge, command, el, empty, facts, fill, known, link, notice, partialSum, pending } from "./dom.js";
import { count, seconds } from "./format.js";
import { deletion } from "./forms.js";
import { missingPart } from "./health.js";
import { mayHere } from "./permissions.js";
import { Plot, fittingSpan } from "./plot.js";
import { resetPanel } from "./reset.js";
import { measure, table, textFilter } from "./table.js";
import { TOPIC_COLUMN, tabBar, topicHash, topicPage } from "./topics.js";

export const GROUP_COLUMN = { name: "Group", of: ({ group: name }) => link(groupHash(name), name) };
export const LAG_COLUMNS = [
  measure("Lag", "lag", (value, { uncommitted_partitions }) => `${uncommitted_partitions > 0 ? "at least " : ""}${count(value)}`),
  measure("Time lag", "lag_seconds", (value, lag) => (lag.untimed_partitions + lag.uncommitted_partitions > 0 ? atLeast(value, seconds) : seconds(value))),
];

const TABS = [["Offsets", "", "describe"], ["Settings", "/settings", "describe-configs"]];
const JOB_COUNTS = [["Waiting", "waiting"], ["Locked", "locked"], ["Retried", "retried"], ["Blocked by key", "key_blocked"],
  ["Dead", "dead"], ["Expired", "expired"]];

/** Returns the plots of the lag in records and in time. */
export function lagPlots() {
  return [
    new Plot("Consumer lag", { lag: "total" }, count),
    new Plot("Time lag", { lag_seconds: "max" }, seconds, { base: 60 }),
  ];
}

function groupHash(name) {
  return `#/groups/${encodeURIComponent(name)}`;
}

function stateBadge(state) {
  const kind = { Stable: "good", Empty: "", Dead: "bad" }[state] ?? "busy";
  return badge(state, kind);
}

export function groups() {
  return { title: "Groups", ...filteredList(["cluster", "groups"], "There are no groups yet.", "orders"), every_ms: EVERY_MS };
}

export function readers(topic) {
  const { node, refresh } = filteredList(["topics", topic, "groups"], "No groups consume this topic.", topic);
  return topicPage(topic, "Groups", refresh, node);
}

function filteredList(path, none, example) {
  const banner = el("div");
  const list = pending("groups");
  let listed = null;

  // A group whose lag is unknown may lag.
  const isShown = ({ group: name, state, topics, lag }) => filter.matches(name, state, ...topics) && !(lagging.checked && lag === 0);
  const draw = () => listed && fill(list, listOf(listed, listed.groups.filter(isShown), none, example));
  const filter = textFilter("group, topic or state", draw);
  const lagging = el("input", { type: "checkbox", id: "lagging", onchange: draw });

  const refresh = async () => {
    listed = await get(...path);
    fill(banner, missingPart(listed.missing) || (!listed.complete && notice("", "Some groups may be missing.", "Run `ouzel group list` to see them all.")));
    draw();
  };
  return { node: el("div", {}, banner, el("div", { class: "bar" }, filter.node, el("label", { class: "check" }, lagging, " Only groups with lag")), list), refresh };
}

function links(names, hash) {
  return names.map((name, index) => [index > 0 && ", ", link(hash(name), name)]);
}

function listOf({ groups: all, complete }, rows, none, example) {
  if (all.length === 0) return complete && empty(none, "To start one, run ", command(`ouzel consume ${example} --group readers`));
  if (rows.length === 0) return empty("No groups match the filter.", `Clear the filter to see all ${count(all.length)}.`);

  return [table("Groups", [
    GROUP_COLUMN,
    { name: "State", of: ({ state }) => stateBadge(state) },
    { name: "Topics", of: ({ topics, topics_left_out: more }) => [links(topics, topicHash), more > 0 && ` and ${count(more)} more`] },
    { name: "Type", of: ({ kind, protocol_type }) => (protocol_type && !["consumer", "share"].includes(protocol_type) ? `${kind}, ${protocol_type}` : kind) },
    measure("Members", "members"),
    ...LAG_COLUMNS,
  ], rows), queuesOf(rows)];
}

function queuesOf(rows) {
  const queues = rows.filter(({ jobs }) => jobs).map((row) => ({ ...row, ...row.jobs }));
  const columns = [GROUP_COLUMN, ...JOB_COUNTS.map(([name, key]) => measure(name, key)), { ...LAG_COLUMNS[1], name: "Oldest" }];
  return queues.length > 0 && [el("h2", {}, "Queues"), table("Queues", columns, queues)];
}

export function group(name) {
  const summary = pending(name);
  const plots = lagPlots();
  const plotRow = el("div", { class: "plots", hidden: true }, plots.map((plot) => plot.node));
  const tables = el("div");
  const letters = deadLetters(name);

  const refresh = async () => {
    const [shown, history] = await Promise.all([get("groups", name), optional("groups", name, "history")]);
    fill(summary, summaryOf(shown));
    fill(tables, tablesOf(shown));
    plotRow.hidden = false;
    plots.forEach((plot) => plot.show(history, fittingSpan(history)));
    if (shown.jobs && mayHere("describe-configs")) await letters.refresh();
  };

  return groupPage(name, "Offsets", refresh, summary, plotRow, letters.node, tables,
    mayHere("read") && resetPanel(name, refresh),
    mayHere("delete") && deletion("group", name, "Deleting a group removes all of its committed offsets. Stop its consumers first."));
}

/** Returns one page of a group, with tabs that lead to the others. */
export function groupPage(name, here, refresh, ...children) {
  const node = el("div", {}, tabBar("Group pages", TABS, groupHash(name), here), children);
  return { title: `${name} – ${here}`, path: [link("#/groups", "Groups"), ` / ${name}`], node, refresh, every_ms: EVERY_MS };
}

function summaryOf({ state, kind, assignor, epoch, members, offsets, jobs, left_out }) {
  const lags = offsets.filter(({ committed_offset }) => committed_offset !== null).map(({ lag }) => lag);
  const isPartial = offsets.some(({ end_offset }) => end_offset === null);
  return [
    isPartial && notice("bad", "Lag is unknown for some partitions.", "They are offline or have been deleted."),
    facts([
      ["State", stateBadge(state)],
      ["Lag", el("span", { class: "total-lag" }, lags.length > 0 ? partialSum(lags, isPartial || left_out > 0, count) : "–")],
      ["Members", count(members.length)],
      ["Type", kind],
      ["Assignor", assignor || "–"],
      ["Epoch", String(epoch ?? "–")],
    ]),
    jobs && facts(JOB_COUNTS.map(([name, key]) => [name, known(jobs[key], count)])),
  ];
}

function tablesOf({ members, offsets, jobs }) {
  const numbers = (assigned) => assigned.map(({ topic, partitions }) => `${topic} ${partitions.join(", ")}`).join("; ") || "none";
  return [
    el("h2", {}, "Partitions"),
    offsets.length === 0 ? empty("No committed offsets yet.", "Lag appears after the group's first commit.")
      : table("Lag", [
        TOPIC_COLUMN,
        { name: "Partition", kind: "number", of: ({ partition }) => String(partition) },
        { name: jobs ? "First unfinished" : "Committed offset", kind: "number", of: ({ committed_offset }) => (committed_offset === null ? "–" : count(committed_offset)) },
        measure("End offset", "end_offset"),
        ...LAG_COLUMNS,
        !jobs && { name: "Member", of: ({ member }) => (member === null ? "–" : el("code", {}, member)) },
      ], offsets),
    el("h2", {}, "Members"),
    members.length === 0 ? empty("The group has no members.", "The next consumer to join will resume from the committed offsets.")
      : table("Members", [
        { name: "Client", of: ({ client }) => client || "–" },
        { name: "Member", of: ({ member }) => el("code", {}, member) },
        { name: "Host", of: ({ host }) => host || "–" },
        { name: "Assigned partitions", of: ({ assignment }) => numbers(assignment) },
      ], members),
  ];
}
