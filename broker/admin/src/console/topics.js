// All topics, and a form to create one.

import { change, get } from "./api.js";
import { healthBadge } from "./cluster.js";
import { badge, command, el, empty, field, fill, link, pending, select } from "./dom.js";
import { byteRate, bytes, count, numbered } from "./format.js";
import { form, pairs, panel } from "./forms.js";
import { EVERY_MS, topicSampler } from "./metrics.js";
import { table } from "./table.js";

export function topicHash(name) {
  return `#/topics/${encodeURIComponent(name)}`;
}

/** Returns one page of a topic, with tabs that lead to the others. */
export function topicPage(name, here, refresh, ...children) {
  const tabs = Object.entries({ Messages: "", Partitions: "/partitions", Groups: "/groups", Settings: "/settings" })
    .map(([tab, path]) => el("a", { href: topicHash(name) + path, "aria-current": tab === here ? "page" : null }, tab));
  const node = el("div", {}, el("nav", { class: "tabs", "aria-label": "Pages of the topic" }, tabs), children);
  return { title: `${here} of ${name}`, path: [link("#/topics", "Topics"), ` / ${name}`], node, refresh, every_ms: EVERY_MS };
}

/** Returns a sentence that names partitions with their state. */
export function partitionsAre(numbers, state) {
  return `${numbered("Partition", numbers)} ${numbers.length === 1 ? "is" : "are"} ${state}.`;
}

/** Returns whether the broker created the topic for its own use. */
export function isInternal(name) {
  return name.startsWith("__");
}

export function topics() {
  const list = pending("the topics");
  const filter = el("input", { type: "search", autocomplete: "off", placeholder: "part of a name" });
  let known = null;
  const draw = () => known && fill(list, listOf(...known, filter.value.trim().toLowerCase()));
  filter.addEventListener("input", draw);
  const sample = topicSampler();
  const node = el("div", {}, createForm(), el("div", { class: "bar" }, field("Filter", filter)), list);
  const refresh = async () => {
    known = await Promise.all([get("topics"), sample()]);
    draw();
  };
  return { title: "Topics", node, refresh, every_ms: EVERY_MS };
}

function listOf({ topics: all, left_out }, rates, wanted) {
  if (all.length === 0) {
    return empty("There are no topics yet.", "Create one above, or on a command line: ", command("ouzel topic create orders --partitions 6"));
  }
  const rows = all.filter(({ topic }) => topic.toLowerCase().includes(wanted));
  if (rows.length === 0) return empty("No topic matches the filter.", `There are ${count(all.length)}.`);
  const measured = (name, values, say) => {
    const by = ({ topic }) => values.get(topic) ?? null;
    return { name, kind: "number", by, of: (row) => (by(row) === null ? "–" : say(by(row))) };
  };
  return [
    table("Topics", [
      { name: "Topic", of: ({ topic }) => [link(topicHash(topic), topic), isInternal(topic) && [" ", badge("internal")]] },
      { name: "Partitions", kind: "number", of: ({ partitions }) => count(partitions) },
      { name: "Replicas", kind: "number", of: ({ replicas }) => count(replicas) },
      { name: "Health", of: ({ health }) => healthBadge(health) },
      measured("Stored", rates.stored, bytes),
      measured("In", rates.written, byteRate),
      measured("Out", rates.read, byteRate),
    ], rows),
    el("p", { class: "quiet" }, "Sizes and rates are those of this node."),
    left_out > 0 && el("p", { class: "quiet" }, `${count(left_out)} more are not shown; ouzel topic list shows all.`),
  ];
}

function createForm() {
  const name = el("input", { required: true, maxLength: 249, autocomplete: "off", spellcheck: false, id: "create-name" });
  const partitions = el("input", { type: "number", min: 1, value: 1, required: true, id: "create-partitions" });
  const durability = select([
    ["", "disk: survives a loss of power (default)"],
    ["written", "written: survives a process crash, not a loss of power"],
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
    field("Partitions", partitions, "can be raised later, never lowered"),
    field("Acknowledged when on", durability),
    field("More settings", more, "one key=value per line"),
    el("button", { class: "main" }, "Create topic")));
}
