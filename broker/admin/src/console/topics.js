// All topics, and the parts that the pages of one topic share.

import { EVERY_MS, get, optional } from "./api.js";
import { command, el, empty, fill, link, pending } from "./dom.js";
import { byteRate, bytes, count, numbered } from "./format.js";
import { pageButton, panel } from "./forms.js";
import { healthBadge, missingPart } from "./health.js";
import { current, isTroubled, mirrorColumns, mirrorNotices, mirrorsByTopic } from "./mirrors.js";
import { mayHere, mayOnCluster, permissions } from "./permissions.js";
import { measure, table, textFilter } from "./table.js";
import { trafficStrip } from "./traffic.js";
import { createTopic, topicActions } from "./topic_actions.js";

/** The pages of a topic, each with its path and the operation that it needs on the topic or on the cluster. */
const TABS = [["Messages", "", "read"], ["Partitions", "/partitions", "describe"], ["Groups", "/groups", "describe"],
  ["Schemas", "/schemas", "describe"], ["Settings", "/settings", "describe-configs"], ["ACLs", "/acls", "describe", mayOnCluster]];

export const TOPIC_COLUMN = { name: "Topic", of: ({ topic }) => link(topicHash(topic), topic) };
export const TRAFFIC_COLUMNS = [measure("In", "bytes_in_per_s", byteRate), measure("Out", "bytes_out_per_s", byteRate)];

/** Returns the column of the bytes in tiered storage, if one of these topics or partitions has any. */
export function bucketColumns(rows) {
  return rows.some(({ remote_bytes }) => remote_bytes > 0) ? [measure("Tiered", "remote_bytes", bytes)] : [];
}

export function topicHash(name) {
  return `#/topics/${encodeURIComponent(name)}`;
}

/** Returns one page of a topic, with tabs that lead to the others. */
export function topicPage(name, here, refresh, ...children) {
  const notices = current.mirror && el("div", {}, mirrorNotices(current.mirror));
  const refreshNotices = async () => {
    const mirrors = await mirrorsByTopic();
    if (mirrors) fill(notices, mirrorNotices(mirrors.get(name)));
  };
  // The Partitions tab has the full charts.
  const traffic = here === "Partitions" ? null : trafficStrip(name, `${topicHash(name)}/partitions`);
  const refreshAll = () => Promise.all([refresh(), notices && refreshNotices(), traffic?.refresh()]).catch((refusal) => mentionBackups(name, refusal));
  const node = el("div", {}, el("div", { class: "topic-head" }, tabBar("Topic pages", TABS, topicHash(name), here), traffic?.node), notices, children);
  const actions = topicActions(name, refreshAll);
  return { title: `${name} – ${here}`, path: [link("#/topics", "Topics"), ` / ${name}`], actions, node, refresh: refreshAll, every_ms: EVERY_MS };
}

/** Throws a refusal again. If the topic is gone and the cluster has a bucket, it then says how to restore the topic. */
async function mentionBackups(name, refusal) {
  // The name comes from the URL, so a link could otherwise put any text into the command.
  if (refusal.status === 404 && /^[\w.-]+$/.test(name) && mayOnCluster("describe") && await optional("bucket")) {
    refusal.why += ` If a backup has it, you can bring it back with \`ouzel backup restore --topic ${name}\`.`;
  }
  throw refusal;
}

/** Returns the links to the permitted pages below `hash`. */
export function tabBar(label, tabs, hash, here) {
  const links = tabs.filter(([, , operation, may = mayHere]) => may(operation))
    .map(([tab, path]) => el("a", { href: hash + path, "aria-current": tab === here ? "page" : null }, tab));
  return el("nav", { class: "tabs", "aria-label": label }, links);
}

/** Returns the number of a partition's offsets, except for those that a restore has skipped. */
export function recordCount({ log_start_offset, end_offset, gap_offsets = 0 }) {
  return Math.max(0, end_offset - log_start_offset - gap_offsets);
}

/** Returns a sentence that names partitions with their state. */
export function partitionsAre(numbers, state) {
  return `${numbered("Partition", numbers)} ${numbers.length === 1 ? "is" : "are"} ${state}.`;
}

/** Returns whether the broker created the topic for its own use. */
export function isInternal(name) {
  return ["__consumer_offsets", "__transaction_state", "__share_group_state"].includes(name) || name.startsWith("__ouzel_");
}

export function topics() {
  const banner = el("div");
  const list = pending("topics");
  const internalList = el("div");
  const internal = Object.assign(panel("internal", "Internal topics", internalList), { hidden: true });
  let known = null;
  const create = Object.assign(pageButton("create", "Create topic", () => createTopic(known.defaults), "main"), { hidden: true });

  const isShown = ({ topic, health, report }) => filter.matches(topic)
    && !(troubled.checked && ["in sync", "one replica"].includes(health) && !isTroubled(report));
  const draw = () => {
    if (!known) return;
    const internalRows = known.rows.filter((row) => isInternal(row.topic) && isShown(row));
    internal.hidden = internalRows.length === 0;
    fill(internalList, !internal.hidden && tableOf("Internal topics", internalRows));
    fill(list, listOf(known.rows.filter(({ topic }) => !isInternal(topic)), isShown),
      known.left_out > 0 && el("p", { class: "quiet" }, `${count(known.left_out)} more are not shown. Run ouzel topic list to see them all.`));
  };
  const filter = textFilter("topic name", draw);
  const troubled = el("input", { type: "checkbox", id: "troubled", onchange: draw });

  const refresh = async () => {
    const [listed, measured, mirrors] = await Promise.all([get("topics"), optional("cluster", "topics"), mirrorsByTopic()]);
    const numbers = new Map(measured?.topics.map((row) => [row.topic, row]));
    const rows = listed.topics.map((row) => ({ ...numbers.get(row.topic), ...row, report: mirrors?.get(row.topic) }));
    known = { rows, left_out: listed.left_out, defaults: listed.defaults };
    create.hidden = !listed.defaults;
    fill(banner, missingPart(measured?.missing));
    draw();
  };

  const node = el("div", {}, banner,
    el("div", { class: "bar" }, filter.node, el("label", { class: "check" }, troubled, " Only unhealthy topics")), list, internal);
  return { title: "Topics", actions: [create], node, refresh, every_ms: EVERY_MS };
}

function listOf(all, isShown) {
  const rows = all.filter(isShown);
  if (rows.length > 0) return tableOf("Topics", rows);
  if (all.length > 0) return empty("No topics match the filter.", `Clear the filter to see all ${count(all.length)}.`);
  if (!permissions.session?.may_create_topics) return empty("You don't have access to any topics.", "Ask an administrator to grant you access.");
  return empty("There are no topics yet.", "Create one above, or run ", command("ouzel topic create orders --partitions 6"));
}

function tableOf(caption, rows) {
  return table(caption, [
    TOPIC_COLUMN,
    { name: "Health", of: ({ health }) => healthBadge(health) },
    ...mirrorColumns(rows),
    measure("Partitions", "partitions"),
    measure("Replicas", "replicas"),
    measure("Records", "records"),
    measure("Size", "bytes", bytes),
    ...bucketColumns(rows),
    ...TRAFFIC_COLUMNS,
  ], rows);
}
