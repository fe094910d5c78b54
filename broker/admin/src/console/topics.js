// All topics, and a form to create one.

import { EVERY_MS, change, get, optional } from "./api.js";
import { command, el, empty, field, fill, link, pending, select } from "./dom.js";
import { byteRate, bytes, count, numbered } from "./format.js";
import { form, pairs, panel } from "./forms.js";
import { healthBadge, missingPart } from "./health.js";
import { current, isTroubled, mirrorColumns, mirrorNotices, mirrorsByTopic } from "./mirrors.js";
import { mayHere, mayOnCluster, permissions } from "./permissions.js";
import { measure, table, textFilter } from "./table.js";

/** The pages of a topic, each with its path and the operation that it needs on the topic or on the cluster. */
const TABS = [["Messages", "", "read"], ["Partitions", "/partitions", "describe"], ["Groups", "/groups", "describe"],
  ["Schemas", "/schemas", "describe"], ["Settings", "/settings", "describe-configs"], ["ACLs", "/acls", "describe", mayOnCluster]];

export const TOPIC_COLUMN = { name: "Topic", of: ({ topic }) => link(topicHash(topic), topic) };
export const TRAFFIC_COLUMNS = [measure("In", "bytes_in_per_s", byteRate), measure("Out", "bytes_out_per_s", byteRate)];

/** Returns the column of the bytes in the bucket, if one of these topics or partitions has any. */
export function bucketColumns(rows) {
  return rows.some(({ remote_bytes }) => remote_bytes > 0) ? [measure("In bucket", "remote_bytes", bytes)] : [];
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
  const refreshAll = notices ? () => Promise.all([refresh(), refreshNotices()]) : refresh;
  const node = el("div", {}, tabBar("Topic pages", TABS, topicHash(name), here), notices, children);
  return { title: `${name} – ${here}`, path: [link("#/topics", "Topics"), ` / ${name}`], node, refresh: refreshAll, every_ms: EVERY_MS };
}

/** Returns the links to the permitted pages below `hash`. */
export function tabBar(label, tabs, hash, here) {
  const links = tabs.filter(([, , operation, may = mayHere]) => may(operation))
    .map(([tab, path]) => el("a", { href: hash + path, "aria-current": tab === here ? "page" : null }, tab));
  return el("nav", { class: "tabs", "aria-label": label }, links);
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
    known = { rows, left_out: listed.left_out };
    fill(banner, missingPart(measured?.missing));
    draw();
  };

  const node = el("div", {}, banner, permissions.session.may_create_topics && createForm(),
    el("div", { class: "bar" }, filter.node, el("label", { class: "check" }, troubled, " Only unhealthy topics")), list, internal);
  return { title: "Topics", node, refresh, every_ms: EVERY_MS };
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

function createForm() {
  const name = el("input", { required: true, maxLength: 249, autocomplete: "off", spellcheck: false, id: "create-name" });
  const partitions = el("input", { type: "number", min: 1, value: 1, required: true, id: "create-partitions" });
  const durability = select([
    ["", "disk: survives power loss (default)"],
    ["replicated", "replicated: lower latency, survives as long as a majority of replicas does not crash together"],
    ["written", "written: for a single replica, survives a process crash but not power loss"],
  ]);
  durability.id = "create-durability";
  const more = el("textarea", { rows: 2, spellcheck: false, placeholder: "segment.bytes=64MiB", id: "create-more" });
  const send = async () => {
    const configs = Object.fromEntries(pairs(more.value));
    if (durability.value) configs["ouzel.durability"] = durability.value;
    const topic = name.value.trim();
    await change("POST", ["topics"], { topic, partitions: Number(partitions.value), configs });
    location.hash = topicHash(topic);
  };
  return panel("create", "Create a topic", form(send,
    field("Name", name, "letters, digits, dots, underscores and hyphens"),
    field("Partitions", partitions, "you can add partitions later, but not remove them"),
    field("Durability", durability),
    field("Other settings", more, "one key=value per line"),
    el("button", { class: "main" }, "Create topic")));
}
