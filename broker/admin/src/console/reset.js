// The dialog that moves the offsets of a group. A reset is offered only after the dry run that shows its effect.

import { change, get } from "./api.js";
import { el, field, fill, notice, select } from "./dom.js";
import { count } from "./format.js";
import { dialog, pageButton } from "./forms.js";
import { table } from "./table.js";

/** Returns the button that opens the dialog. Calls `done` after a reset. */
export function resetButton(group, done) {
  return pageButton("reset", "Reset offsets", async () => resetDialog(group, (await get("topics")).topics, done));
}

function resetDialog(group, topics, done) {
  const topic = select([["", "all of the group's topics"], ...topics.map(({ topic: name }) => [name])], { id: "reset-topic" });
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
  const [argument, preview] = [el("div"), el("div", { "aria-live": "polite" })];
  const dryRun = el("button", { class: "main" }, "Dry run");
  const apply = el("button", { class: "danger", id: "reset-apply" }, "Reset offsets");
  let planned = null;
  const clearPreview = () => {
    if (document.activeElement === apply) dryRun.focus();
    apply.remove();
    fill(preview);
  };
  const send = async (button) => {
    const [kind, dry_run] = [target.value, button !== apply];
    const number = kind === "timestamp" ? Date.parse(inputs[kind].value) : Number(inputs[kind]?.value);
    const only = partition.disabled || partition.value === "" ? null : Number(partition.value);
    if (dry_run) planned = { topic: topic.value || null, partition: only, to: kind in inputs ? { [kind]: number } : kind };
    clearPreview();
    const { offsets, left_out } = await change("POST", ["groups", group, "reset"], { ...planned, dry_run });
    if (dry_run && planned === null) return notice("", "You changed the form during the dry run. Run it again.");

    fill(preview, dry_run ? notice("", "Dry run: nothing has changed.") : notice("good", "The offsets were reset."), moved(offsets),
      left_out > 0 && el("p", { class: "quiet" }, `${count(left_out)} more are not shown.`));
    if (dry_run && offsets.length > 0) dryRun.after(apply);
    if (!dry_run) await done();
    // The dialog stays open, because the old offsets are what the reader needs to undo a reset.
    return [];
  };

  topic.addEventListener("change", () => {
    partition.disabled = topic.value === "";
    partition.value = "";
  });
  target.addEventListener("change", () => fill(argument, fields[target.value]));
  const oninput = () => {
    planned = null;
    clearPreview();
  };
  dialog(`Reset offsets of ${group}`, send, [
    el("p", {}, "Stop the group's consumers first. A dry run shows the new offsets before anything changes."),
    el("div", { class: "pair", oninput }, field("Topic", topic), field("Partition", partition, "optional; choose a topic first"), field("Reset to", target), argument),
    preview,
  ], dryRun);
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
