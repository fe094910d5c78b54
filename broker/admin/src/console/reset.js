// The form that moves the offsets of a group. A reset is offered only below the dry run that shows its effect.

import { change, get } from "./api.js";
import { el, failure, field, fill, notice, select } from "./dom.js";
import { count } from "./format.js";
import { form, panel } from "./forms.js";
import { table } from "./table.js";

/** Returns the panel. Calls `done` after a reset. */
export function resetPanel(group, done) {
  const topic = select([["", "all topics with committed offsets"]], { id: "reset-topic" });
  const partition = el("input", { type: "number", min: 0, placeholder: "all", disabled: true, id: "reset-partition" });
  const target = select([["earliest", "earliest"], ["latest", "latest"], ["timestamp", "a date and time"], ["offset", "a specific offset"],
    ["shift", "the current offset, shifted by…"]], { id: "reset-to" });
  const inputs = {
    timestamp: el("input", { type: "datetime-local", step: 1, required: true }),
    offset: el("input", { type: "number", min: 0, required: true }),
    shift: el("input", { type: "number", required: true, placeholder: "-100" }),
  };
  const fields = {
    timestamp: field("Time", inputs.timestamp, "in your local time zone"),
    offset: field("Offset", inputs.offset),
    shift: field("Shift", inputs.shift, "use a negative number to rewind"),
  };
  const [argument, outcome] = [el("div"), el("div")];
  const apply = el("button", { class: "danger", id: "reset-apply" }, "Reset offsets");
  let planned = null;
  const send = async (button) => {
    const [kind, dry_run] = [target.value, button !== apply];
    const number = kind === "timestamp" ? Date.parse(inputs[kind].value) : Number(inputs[kind]?.value);
    const only = partition.disabled || partition.value === "" ? null : Number(partition.value);
    if (dry_run) planned = { topic: topic.value || null, partition: only, to: kind in inputs ? { [kind]: number } : kind };
    fill(outcome);
    const { offsets, left_out } = await change("POST", ["groups", group, "reset"], { ...planned, dry_run });
    if (dry_run && planned === null) return notice("", "You changed the form during the dry run. Run it again.");
    fill(outcome, dry_run ? notice("", "Dry run: nothing has changed.") : notice("good", "The offsets were reset."), moved(offsets),
      left_out > 0 && el("p", { class: "quiet" }, `${count(left_out)} more are not shown.`), dry_run && offsets.length > 0 && apply);
    if (!dry_run) await done();
  };
  const node = panel("reset", "Reset offsets", form(send, el("p", {}, "Stop the group's consumers first."),
    field("Topic", topic), field("Partition", partition, "choose a topic first; leave empty for all partitions"),
    field("Reset to", target), argument, el("button", { class: "main" }, "Dry run"), outcome));
  topic.addEventListener("change", () => {
    partition.disabled = topic.value === "";
    partition.value = "";
  });
  target.addEventListener("change", () => fill(argument, fields[target.value]));
  node.addEventListener("input", () => {
    planned = null;
    fill(outcome);
  });
  const offer = ({ topics }) => topic.append(...topics.map(({ topic: name }) => el("option", {}, name)));
  node.addEventListener("toggle", () => get("topics").then(offer, (refusal) => fill(outcome, failure(refusal))), { once: true });
  return node;
}

function moved(offsets) {
  return table("Reset", [
    { name: "Topic", of: ({ topic }) => topic },
    { name: "Partition", kind: "number", of: ({ partition }) => String(partition) },
    { name: "Before", kind: "number", of: ({ from }) => (from === null ? "–" : count(from)) },
    { name: "After", kind: "number", of: ({ to }) => count(to) },
    { name: "Change", kind: "number", of: ({ from, to }) => (from === null ? "–" : `${to > from ? "+" : ""}${count(to - from)}`) },
  ], offsets);
}
