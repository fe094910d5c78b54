// Queues, which are share groups: a list with their jobs over time, and the parts that a queue adds to a group's page.

import { EVERY_MS, get, optional } from "./api.js";
import { badge, command, el, empty, facts, fill, known, link, notice, pending } from "./dom.js";
import { count, counted, rate } from "./format.js";
import { GROUP_COLUMN, LAG_COLUMNS, group, groupHash, incompleteNotice, lagOf } from "./groups.js";
import { Plot, fittingSpan, withLatest } from "./plot.js";
import { measure, table, textFilter } from "./table.js";

/** The list has charts for this many queues. */
const CHARTED_COUNT_MAX = 3;
const NOTICED_COUNT_MAX = 3;
const OLDEST_COLUMN = { ...LAG_COLUMNS[1], name: "Oldest" };
const JOB_COLUMNS = [
  measure("Waiting", "waiting"),
  measure("Running", "locked"),
  measure("Finished", "finished_per_s", rate),
  measure("Dead", "dead", deadCount),
  measure("Retried", "retried"),
  measure("Blocked by key", "key_blocked"),
  measure("Expired", "expired", (expired) => (expired > 0 ? badge(count(expired), "busy") : "0")),
];

/** Returns the queues among these groups, each with its job counts and the number of its dead `letters`, if known. */
export function queuesOf(groups, topics) {
  const records = new Map(topics?.topics.map((row) => [row.topic, row.records]));
  return groups.filter(({ jobs }) => jobs).map((row) => ({ ...row, ...row.jobs, letters: records.get(row.dead_letter_topic) }));
}

/** Returns the dead jobs that nobody has dealt with. `dead` is a running total, which a redrive does not lower. */
function unhandled({ dead, letters }) {
  return letters ?? dead ?? 0;
}

function needsAttention(row) {
  return unhandled(row) > 0;
}

function deadCount(value, row) {
  return value > 0 && needsAttention(row) ? badge(count(value), "bad") : count(value);
}

/** Returns the number of queues for the Overview, with their dead jobs. */
export function queuesFact(queues, total) {
  const dead = queues.reduce((sum, row) => sum + unhandled(row), 0);
  return link("#/queues", [total, dead > 0 && [" ", badge(counted(dead, "dead job"), "bad")]]);
}

export function queues() {
  const banner = el("div");
  const list = pending("queues");
  const chartList = el("div");
  const charts = new Map();
  let listed = null;

  const shownRows = () => listed.rows.filter(({ group: name, topics }) => filter.matches(name, ...topics));
  const draw = async () => {
    if (!listed) return;
    const rows = shownRows();
    fill(list, listOf(listed, rows));

    const charted = rows.slice(0, CHARTED_COUNT_MAX);
    for (const name of charts.keys()) if (!charted.some((row) => row.group === name)) charts.delete(name);
    for (const row of charted) if (!charts.has(row.group)) charts.set(row.group, titledCharts(row));
    const sections = charted.map((row) => charts.get(row.group));
    fill(chartList, sections.map(({ node }) => node),
      rows.length > charted.length && el("p", { class: "quiet" }, "To see the charts of another queue, open it or filter the list."));
    await Promise.all(charted.map(async (row, index) => sections[index].show(await optional("groups", row.group, "history"), row)));
  };
  const filter = textFilter("queue or topic", draw);

  const refresh = async () => {
    const groups = await get("cluster", "groups");
    // The sizes of all topics are expensive in a large cluster, and only the dead letters need them.
    const topics = groups.groups.some(({ dead_letter_topic }) => dead_letter_topic) ? await optional("cluster", "topics") : null;
    const rows = queuesOf(groups.groups, topics).sort((a, b) => needsAttention(b) - needsAttention(a));
    listed = { rows, complete: groups.complete };
    fill(banner, incompleteNotice(groups), rows.filter(needsAttention).slice(0, NOTICED_COUNT_MAX).map(deadNotice));
    await draw();
  };
  return { title: "Queues", node: el("div", {}, banner, el("div", { class: "bar" }, filter.node), list, chartList), refresh, every_ms: EVERY_MS };
}

function deadNotice(row) {
  const node = notice("bad", `Queue ${row.group} has ${counted(unhandled(row), "dead job")}.`);
  node.append(" ", link(groupHash(row.group, true), row.letters > 0 ? "Inspect or redrive the dead letters" : "Open the queue"));
  return node;
}

function listOf({ rows: all, complete }, rows) {
  if (all.length === 0) return complete && empty("There are no queues yet.", "To create one, run ", command("ouzel queue create mail"));
  if (rows.length === 0) return empty("No queues match the filter.", `Clear the filter to see all ${count(all.length)}.`);

  const letters = { name: "Dead letters", kind: "number", by: (row) => row.letters, of: (row) => (row.dead_letter_topic ? known(row.letters, (value) => deadCount(value, row)) : "–") };
  return table("Queues", [{ ...GROUP_COLUMN, name: "Queue" }, measure("Workers", "members"), ...JOB_COLUMNS.toSpliced(4, 0, letters), OLDEST_COLUMN], rows);
}

function titledCharts({ group: name }) {
  const { node, show } = jobCharts();
  return { node: el("section", {}, el("h2", {}, link(groupHash(name, true), name)), node), show };
}

/** Returns the `node` of a queue's charts, and `show`, which draws a history that ends with the current `jobs`. */
function jobCharts() {
  const plots = [
    new Plot("Waiting", { waiting: "jobs" }, count),
    new Plot("Running", { locked: "jobs" }, count),
    new Plot("Finished", { finished_per_s: "jobs" }, rate, { kinds: ["good"] }),
    new Plot("Dead", { dead: "total" }, count, { kinds: ["bad"] }),
  ];
  const show = (history, jobs) => {
    const sampled = history && { ...history, samples: history.samples.map((sample) => ({ at_ms: sample.at_ms, ...sample.jobs })) };
    const current = withLatest(sampled, jobs);
    plots.forEach((plot) => plot.show(current, fittingSpan(current)));
  };
  return { node: el("div", { class: "plots four" }, plots.map(({ node }) => node)), show };
}

export function queue(name) {
  const { node, show } = jobCharts();
  const jobsOf = ({ jobs }, history) => ({ ...jobs, finished_per_s: history?.samples.at(-1)?.jobs?.finished_per_s });
  const summaryOf = (shown, history, letters) => {
    const row = { ...jobsOf(shown, history), ...lagOf(shown), letters };
    return facts([["Workers", count(shown.members.length + shown.members_left_out)], ...[...JOB_COLUMNS, OLDEST_COLUMN].map((column) => [column.name, column.of(row)])]);
  };
  return group(name, { isQueue: true, summaryOf, charts: { node, show: (history, shown) => show(history, jobsOf(shown, history)) } });
}
