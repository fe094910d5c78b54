// The settings of one topic, each with its source and its default, and a dialog to change one.

import { change, get } from "./api.js";
import { badge, el, field, fill, notice, pending, warningNotices } from "./dom.js";
import { bytes, duration } from "./format.js";
import { form } from "./forms.js";
import { table } from "./table.js";
import { topicPage } from "./topics.js";

export function settings(topic) {
  const [list, said] = [pending("the settings"), el("div", { role: "status" })];
  const dialog = el("dialog", { "aria-label": "Change a setting" });
  let known = null;
  const draw = () => known && fill(list, listOf(known.filter(({ key }) => key.includes(filter.value.trim().toLowerCase())), edit));
  const filter = el("input", { type: "search", autocomplete: "off", placeholder: "part of a key", oninput: draw });
  const refresh = async () => {
    known = (await get("topics", topic, "settings")).settings;
    draw();
  };
  const edit = ({ key, value, source, default: unset, explain, range }) => {
    const input = el("input", { value, autocomplete: "off", spellcheck: false, id: "setting-value" });
    const restore = el("button", { id: "setting-default" }, "Use the default");
    const send = async (button) => {
      const configs = { [key]: button === restore ? null : input.value.trim() };
      const { shortfall } = await change("PATCH", ["topics", topic], { configs });
      dialog.close();
      fill(said, notice("good", `${key} was changed.`, shortfall));
      await refresh();
    };
    dialog.replaceChildren(form(send, el("h2", {}, key), el("p", {}, explain), field("Value", input, `Possible: ${range}. Default: ${unset}.`),
      el("div", { class: "buttons" }, el("button", { class: "main" }, "Save"), source === "topic" && restore,
        el("button", { type: "button", onclick: () => dialog.close() }, "Cancel"))));
    dialog.showModal();
    input.select();
  };
  return topicPage(topic, "Settings", refresh, el("div", { class: "bar" }, field("Filter", filter)), said, list, dialog);
}

function listOf(all, edit) {
  return [warningNotices(all.map(({ warning }) => warning)), table("Settings", [
    { name: "Key", kind: "name", of: ({ key }) => el("code", {}, key) },
    { name: "Value", kind: "name", of: ({ key, value }) => shown(key, value) },
    { name: "From", kind: "name", of: ({ source }) => (source === "default" ? source : badge(source, "busy")) },
    { name: "Default", kind: "name", of: (setting) => shown(setting.key, setting.default) },
    { name: "Description", kind: "prose", of: ({ explain }) => el("span", { class: "quiet" }, explain) },
    { name: "Action", kind: "action", of: (setting) =>
      el("button", { class: "small", "data-key": setting.key, "aria-label": `Change ${setting.key}`, onclick: () => edit(setting) }, "Change") },
  ], all.toSorted((a, b) => (a.source === "default") - (b.source === "default")))];
}

/** Returns a value. A size or a time also gets its unit. */
function shown(key, value) {
  const format = { ms: duration, bytes }[key.split(".").at(-1)];
  const hasUnit = format && Number.isSafeInteger(Number(value)) && Number(value) >= 1024;
  return [el("code", {}, value), hasUnit && [" ", el("span", { class: "hint unit" }, format(Number(value)).replace(/ 0 \w+$/, ""))]];
}
