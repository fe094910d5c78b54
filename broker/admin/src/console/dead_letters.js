// The dead letters of a queue: how many there are, a link to read them, and the dialog that moves them back.

import { change, optional } from "./api.js";
import { el, field, fill, link, notice } from "./dom.js";
import { counted } from "./format.js";
import { dialog, pageButton } from "./forms.js";
import { recordCount, topicHash } from "./topics.js";

const TOPIC_SETTING = "errors.deadletterqueue.topic.name";
/** The letters that one request moves. A request has a time limit, so a large redrive takes several. */
const STEP_COUNT = 250;

/**
 * Returns the section of a queue's page: its `node` and its `redrive` button, which `refresh` shows if they apply.
 * `refresh` returns the number of letters, or null if it is unknown.
 */
export function deadLetters(group) {
  const summary = el("div");
  let waiting = 0;

  const refresh = async () => {
    const settings = (await optional("groups", group, "settings"))?.settings;
    const topic = settings?.find(({ key }) => key === TOPIC_SETTING).value;
    const [described, allowed] = topic ? await Promise.all([optional("topics", topic), optional("session", "topics", topic)]) : [];
    const may = (operation) => allowed?.operations.includes(operation) ?? false;

    waiting = described?.partitions.reduce((sum, partition) => sum + recordCount(partition), 0) ?? 0;
    node.hidden = !settings;
    redrive.hidden = !described || !may("read") || !may("delete");
    fill(summary, summaryOf(topic, described, waiting, may("read")));
    return described && !described.missing ? waiting : null;
  };

  const redrive = pageButton("redrive", "Redrive dead letters", () => redriveDialog(group, () => waiting, refresh), "main");
  redrive.hidden = true;
  const node = el("div", { id: "dead-letters", hidden: true }, el("h2", {}, "Dead letters"), summary);
  return { node, redrive, refresh };
}

function summaryOf(topic, described, waiting, mayRead) {
  if (!topic) return notice("busy", "This queue has no dead-letter topic.", `Jobs that fail for good are dropped. To keep them, set \`${TOPIC_SETTING}\`.`);
  if (!described) return notice("", `The dead-letter topic ${topic} is missing, or you may not see it.`);

  const isPartial = described.partitions.some(({ end_offset }) => end_offset === null);
  return el("p", {}, `The topic ${topic} holds ${isPartial ? "at least " : ""}${counted(waiting, "dead letter")}. `,
    waiting > 0 && mayRead && link(topicHash(topic), "Inspect them"));
}

function redriveDialog(group, waiting, done) {
  const limit = el("input", { type: "number", min: 1, placeholder: "all", id: "redrive-count" });
  const named = el("input", { placeholder: group, id: "redrive-topics" });
  const source = el("input", { placeholder: `dlq.${group}`, id: "redrive-source" });
  const send = async () => {
    // The total is fixed in advance, because jobs that fail again would otherwise keep the redrive going for ever.
    const total = Math.min(waiting(), Number(limit.value) || Infinity);
    const topics = named.value.split(/[\s,]+/).filter(Boolean);
    const request = { topics, dead_letter_topic: source.value.trim() || null, dry_run: false };
    let moved = 0;
    let step = { topics: [], stuck: [] };
    try {
      while (moved < total && step.moved !== 0) {
        step = await change("POST", ["groups", group, "redrive"], { ...request, count: Math.min(STEP_COUNT, total - moved) });
        moved += step.moved;
      }
    } finally {
      await done();
    }
    const target = moved > 0 ? `topic ${step.topics.join(" or ")}` : "the queue";
    return [notice(moved > 0 ? "good" : "", `Moved ${counted(moved, "dead letter")} back to ${target}.`),
      step.stuck.map((letter) => stuckNotice(step.dead_letter_topic, letter))];
  };
  dialog("Redrive dead letters", send, [
    el("p", {}, "Each job goes back to the end of its partition with a fresh set of attempts, and its dead letter is deleted."),
    field("Number of letters", limit, "oldest first; leave empty to move all of them"),
    field("Topics", named, "where jobs may be written; only needed if the queue reads topics with other names"),
    field("Dead-letter topic", source, "where the letters may come from; only needed if that topic has another name"),
  ], el("button", { class: "main" }, "Redrive"));
}

function stuckNotice(topic, { partition, offset, reason }) {
  return notice("bad", `The letter at offset ${offset} of partition ${partition} cannot be moved: ${reason}.`,
    `To discard it, run \`ouzel topic delete-records ${topic} --partition ${partition} --before ${offset + 1}\`.`);
}
