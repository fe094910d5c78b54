// The groups of all nodes, with their lag: all groups, the groups of one topic, and one group.

import { EVERY_MS, get, optional } from "./api.js";
import { deadLetters } from "./dead_letters.js";
import { atLeast, badge, command, el, empty, facts, fill, link, notice, partialSum, pending } from "./dom.js";
import { count, seconds } from "./format.js";
import { deletion, isLeaving } from "./forms.js";
import { missingPart } from "./health.js";
import { mayHere } from "./permissions.js";
import { Plot, fittingSpan, withLatest } from "./plot.js";
import { resetButton } from "./reset.js";
import { measure, table, textFilter } from "./table.js";
import { TOPIC_COLUMN, tabBar, topicHash, topicPage } from "./topics.js";

export const GROUP_COLUMN = { name: "Group", of: ({ group: name, jobs }) => link(groupHash(name, Boolean(jobs)), name) };
export const LAG_COLUMNS = [
  measure("Lag", "lag", (value, { uncommitted_partitions }) => `${uncommitted_partitions > 0 ? "at least " : ""}${count(value)}`),
  measure("Time lag", "lag_seconds", (value, lag) => (lag.untimed_partitions + lag.uncommitted_partitions > 0 ? atLeast(value, seconds) : seconds(value))),
];

const SETTINGS_TAB = ["Settings", "/settings", "describe-configs"];

/** Returns the plots of the lag in records and in time. */
export function lagPlots() {
  return [
    new Plot("Consumer lag", { lag: "total" }, count),
    new Plot("Time lag", { lag_seconds: "max" }, seconds, { base: 60 }),
  ];
}

export function groupHash(name, isQueue) {
  return `#/${isQueue ? "queues" : "groups"}/${encodeURIComponent(name)}`;
}

/** Returns the banner for a list of groups that lacks some of them or of their numbers. */
export function incompleteNotice({ missing, complete }) {
  return missingPart(missing) || (!complete && notice("", "Some groups may be missing.", "Run `ouzel group list` to see them all."));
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
    fill(banner, incompleteNotice(listed));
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

  return table("Groups", [
    GROUP_COLUMN,
    { name: "State", of: ({ state }) => stateBadge(state) },
    { name: "Topics", of: ({ topics, topics_left_out: more }) => [links(topics, topicHash), more > 0 && ` and ${count(more)} more`] },
    { name: "Type", of: ({ kind, protocol_type }) => (protocol_type && !["consumer", "share"].includes(protocol_type) ? `${kind}, ${protocol_type}` : kind) },
    measure("Members", "members"),
    ...LAG_COLUMNS,
  ], rows);
}

/** Returns the total lag of a group in the form of its row in a list. */
export function lagOf({ offsets, left_out }) {
  const committed = offsets.filter(({ committed_offset }) => committed_offset !== null);
  if (committed.length === 0 || left_out > 0 || committed.some(({ lag }) => lag === null)) return { lag: null, lag_seconds: null };

  const longest = Math.max(...committed.map(({ lag_seconds }) => lag_seconds));
  const untimed_partitions = committed.filter(({ lag_seconds }) => lag_seconds === null).length;
  return {
    lag: committed.reduce((sum, { lag }) => sum + lag, 0),
    lag_seconds: longest > 0 || untimed_partitions === 0 ? longest : null,
    untimed_partitions,
    uncommitted_partitions: offsets.length - committed.length,
  };
}

function lagCharts() {
  const plots = lagPlots();
  const show = (history, shown) => {
    const current = withLatest(history, lagOf(shown));
    plots.forEach((plot) => plot.show(current, fittingSpan(current)));
  };
  return { node: el("div", { class: "plots" }, plots.map((plot) => plot.node)), show };
}

/** Returns the main page of a group. `queues.js` passes the summary and the charts of a queue. */
export function group(name, { isQueue = false, summaryOf = consumerSummary, charts = lagCharts() } = {}) {
  const summary = pending(name);
  const plotRow = Object.assign(charts.node, { hidden: true });
  const tables = el("div");
  const letters = deadLetters(name);

  const refresh = async () => {
    const [shown, history] = await Promise.all([get("groups", name), optional("groups", name, "history")]);
    if (!summary.isConnected || isLeaving()) return;
    if (Boolean(shown.jobs) !== isQueue) return location.replace(groupHash(name, !isQueue));

    const letterCount = isQueue && mayHere("describe-configs") ? await letters.refresh() : null;
    const isPartial = shown.offsets.some(({ end_offset }) => end_offset === null);
    fill(summary, isPartial && notice("bad", "Lag is unknown for some partitions.", "They are offline or have been deleted."),
      summaryOf(shown, history, letterCount));
    fill(tables, tablesOf(shown));
    plotRow.hidden = false;
    charts.show(history, shown);
  };

  const actions = [letters.redrive, mayHere("read") && resetButton(name, refresh),
    mayHere("delete") && deletion("group", name, "Deleting a group removes all of its committed offsets. Stop its consumers first.")];
  return { ...groupPage(name, isQueue ? "Jobs" : "Offsets", refresh, summary, plotRow, letters.node, tables), actions };
}

/** Returns one page of a group, with tabs that lead to the others. */
export function groupPage(name, here, refresh, ...children) {
  const isQueue = /^#\/?queues/.test(location.hash);
  const tabs = [[isQueue ? "Jobs" : "Offsets", "", "describe"], SETTINGS_TAB];
  const node = el("div", {}, tabBar("Group pages", tabs, groupHash(name, isQueue), here), children);
  const list = isQueue ? link("#/queues", "Queues") : link("#/groups", "Groups");
  return { title: `${name} – ${here}`, path: [list, ` / ${name}`], node, refresh, every_ms: EVERY_MS };
}

function consumerSummary({ state, kind, assignor, epoch, members, offsets, left_out }) {
  const lags = offsets.filter(({ committed_offset }) => committed_offset !== null).map(({ lag }) => lag);
  const isPartial = offsets.some(({ end_offset }) => end_offset === null);
  return facts([
    ["State", stateBadge(state)],
    ["Lag", el("span", { class: "total-lag" }, lags.length > 0 ? partialSum(lags, isPartial || left_out > 0, count) : "–")],
    ["Members", count(members.length)],
    ["Type", kind],
    ["Assignor", assignor || "–"],
    ["Epoch", String(epoch ?? "–")],
  ]);
}

function tablesOf({ members, offsets, jobs }) {
  const noMembers = jobs ? empty("The queue has no workers.", "Its jobs wait until one joins.")
    : empty("The group has no members.", "The next consumer to join will resume from the committed offsets.");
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
    el("h2", {}, jobs ? "Workers" : "Members"),
    members.length === 0 ? noMembers
      : table("Members", [
        { name: "Client", of: ({ client }) => client || "–" },
        { name: "Member", of: ({ member }) => el("code", {}, member) },
        { name: "Host", of: ({ host }) => host || "–" },
        { name: "Assigned partitions", of: ({ assignment }) => numbers(assignment) },
      ], members),
  ];
}
