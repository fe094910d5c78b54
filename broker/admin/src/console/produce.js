// The form that produces one record.

import { change } from "./api.js";
import { el, field, notice } from "./dom.js";
import { form, pairs, panel } from "./forms.js";

/** Returns the panel. Calls `done` with the partition and the offset of each produced record. */
export function producePanel(topic, done) {
  const key = el("input", { autocomplete: "off", spellcheck: false, placeholder: "none", id: "produce-key" });
  const value = el("textarea", { rows: 4, spellcheck: false, id: "produce-value" });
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
    return notice("good", `Produced to partition ${place.partition} at offset ${place.offset}.`);
  };
  return panel("produce", "Produce a message", form(send, field("Key", key), field("Value", value, "sent as text, without a schema"),
    el("label", { class: "check" }, tombstone, " Null value (tombstone)"), field("Headers", headers, "one key=value per line"),
    field("Partition", partition), el("button", { class: "main" }, "Produce")),
    el("p", { class: "quiet" }, `Applications can POST records to /topics/${topic}/record on a node that was started with --http.`));
}
