// The dialog that produces one record.

import { change } from "./api.js";
import { el, field, fill, notice } from "./dom.js";
import { dialog, pageButton, pairs } from "./forms.js";

/**
 * Returns the button that opens the dialog. Each produced record is confirmed in `said`, and `done` is called with its
 * partition and offset. The fields keep their values, because the next test record is usually much like the last.
 */
export function produceButton(topic, said, done = () => {}) {
  const key = el("input", { autocomplete: "off", spellcheck: false, placeholder: "none", id: "produce-key" });
  const value = el("textarea", { rows: 6, spellcheck: false, id: "produce-value" });
  const tombstone = el("input", { type: "checkbox", id: "produce-null", onchange: () => { value.disabled = tombstone.checked; } });
  const headers = el("textarea", { rows: 2, spellcheck: false, id: "produce-headers" });
  const partition = el("input", { type: "number", min: 0, placeholder: "chosen by key, as in Kafka's Java client", id: "produce-partition" });
  const send = async () => {
    const place = await change("POST", ["topics", topic, "records"], {
      key: key.value || null,
      value: tombstone.checked ? null : value.value,
      headers: pairs(headers.value),
      partition: partition.value === "" ? null : Number(partition.value),
    });
    done(place);
    fill(said, notice("good", `Produced to partition ${place.partition} at offset ${place.offset}.`));
  };
  const fields = [field("Key", key), field("Value", value, "sent as text, without a schema"),
    el("label", { class: "check" }, tombstone, " Null value (tombstone)"), field("Headers", headers, "one key=value per line"),
    field("Partition", partition),
    el("p", { class: "hint" }, `Applications can POST records to /topics/${topic}/record on a node that was started with --http.`)];
  const open = () => {
    fill(said);
    dialog("Produce a message", send, fields, el("button", { class: "main" }, "Produce"));
  };
  return pageButton("produce", "Produce a message", open, "main");
}
