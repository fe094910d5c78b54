// Maintenance, drains and balancing: their dialogs and their progress. The cluster does the work, so it goes on when
// the page is closed.

import { change, sentence } from "./api.js";
import { action, badge, el, failure, fill, notice, partialSum, withCode } from "./dom.js";
import { byteRate, bytes, count, counted, seconds } from "./format.js";
import { dialog } from "./forms.js";
import { measure, table } from "./table.js";

const MOVE_COUNT_MAX = 10;
const MOVE_COLUMNS = [
  { name: "Topic", of: ({ topic }) => topic },
  { name: "Partition", kind: "number", of: ({ partition }) => String(partition) },
  { name: "Nodes", of: ({ from, to }) => el("span", { class: "unit" }, `${from.join(", ")} → ${to.join(", ")}`) },
];

/** Returns the buttons of a node. Each explains its effect first, and calls `changed` afterwards. */
export function nodeActions({ id, live, maintenance, departure, copies }, changed) {
  const offer = (text, title, key, value, effect) => {
    const send = () => change("POST", ["cluster", "nodes", id, key], { [key]: value }).then(changed);
    return action(text, title, () => dialog(title, send, el("p", {}, effect), el("button", { class: "main" }, title)));
  };
  return [
    maintenance ? offer("End maintenance", `End maintenance on node ${id}`, "maintenance", false, "Partition leadership will move back to this node.")
      : live && offer("Maintenance", `Start maintenance on node ${id}`, "maintenance", true,
        "This moves leadership to other nodes, so that you can stop this one. It keeps its replicas, so no data is copied."),
    " ",
    departure ? offer(`Cancel ${departure}`, `Cancel the ${departure} of node ${id}`, "departure", null, "The node will stay in the cluster and can be assigned replicas again.")
      : offer("Drain", `Drain node ${id}`, "departure", "drain",
        `This moves the node's ${counted(copies, "replica")} to other nodes while clients keep running. The node stays in the cluster.`),
  ];
}

/** Returns the button that shows the plan of a dry run, and offers to carry it out. Calls `changed` afterwards. */
export function balanceButton(changed) {
  const request = (dry_run) => change("POST", ["cluster", "balance"], { dry_run });
  const start = () => request(false).then(changed);
  const onclick = async () => {
    button.disabled = true;
    const [content, isUseful] = await request(true).then((plan) => [planOf(plan), plan.count > 0], (refusal) => [failure(refusal), false]);
    button.disabled = false;
    if (button.isConnected) dialog("Balance the cluster", start, content, isUseful && el("button", { class: "main" }, "Start balancing"));
  };
  const button = el("button", { id: "balance", hidden: true, onclick }, "Balance…");
  return button;
}

function planOf({ count: planned, moves, in_progress, pinned, traffic, traffic_blocker }) {
  const copied = partialSum(moves.map(({ copy_bytes }) => copy_bytes), moves.length < planned, bytes);
  return [
    el("p", {}, el("strong", {}, planned === 0 ? "No moves are planned." : [`${counted(planned, "move")} planned. Data to copy: `, copied, "."]),
      planned > 0 && " Nothing has changed yet. The plan is recalculated when you start.",
      in_progress > 0 && ` Moves in progress: ${count(in_progress)}.`, pinned > 0 && ` ${counted(pinned, "manually assigned partition")} will not be moved.`),
    traffic_blocker && notice("", "This plan does not take traffic into account.", sentence(traffic_blocker)),
    traffic.length > 0 && table("Traffic", [
      { name: "Node", of: ({ node }) => String(node) },
      measure("Current traffic", "bytes_per_second", byteRate),
      planned > 0 && measure("After balancing", "planned_bytes_per_second", byteRate),
    ], traffic),
    planned > 0 && table("Planned moves",
      [...MOVE_COLUMNS, measure("To copy", "copy_bytes", bytes), { name: "Reason", kind: "prose", of: ({ reason }) => reason }],
      moves.toSorted((a, b) => b.copy_bytes - a.copy_bytes)),
  ];
}

/** Returns the `node` with the progress of all operations, and `show`, which fills it. */
export function progressPart() {
  const node = el("div", { id: "progress" });
  // The cluster knows only the work that is left, so a bar begins at the most that this page has seen.
  let peaks = new Map();

  const show = (moves, maintained) => {
    const tasks = [...maintained.map(maintenanceTask), ...(moves?.nodes ?? []).filter(({ departure }) => departure).map(drainTask)];
    if (moves && (moves.count > 0 || peaks.has("Moves"))) tasks.push(movesTask(moves));
    peaks = new Map(tasks.map(({ name, left }) => [name, left === 0 ? 1 : Math.max(left, peaks.get(name) ?? 0)]));

    const line = ({ name, left, text, blocker }) => el("li", {}, el("strong", {}, name),
      el("progress", { max: peaks.get(name), value: peaks.get(name) - left, "aria-label": name }),
      el("span", {}, text, blocker && [" ", badge("waiting", "busy"), " ", withCode(sentence(blocker))]));
    fill(node, tasks.length > 0 && [el("h2", {}, "Progress"), el("ul", { class: "tasks" }, tasks.map(line))],
      moves ? moves.count > 0 && movesOf(moves) : el("p", { class: "quiet" }, "Reassignment progress is unavailable."));
  };
  return { node, show };
}

function maintenanceTask({ node, done, leaders, blocker, one_replica_partitions: single }) {
  const state = done ? "Done. Other nodes now lead its replicated partitions." : `It still leads ${counted(leaders, "partition")}.`;
  const text = [state, single > 0 && ` Stopping it will take ${counted(single, "unreplicated partition")} offline.`];
  return { name: `Maintenance on node ${node}`, left: done ? 0 : leaders + 1, text, blocker };
}

function drainTask({ id, copies }) {
  return { name: `Draining node ${id}`, left: copies, text: copies === 0 ? "Done. The node has no replicas left." : `${counted(copies, "replica")} left.` };
}

function movesTask({ count: left, seconds_left, blocker }) {
  if (left === 0) return { name: "Moves", left, text: "Done. No partitions are being moved." };
  return { name: "Moves", left, text: `${counted(left, "move")} left${seconds_left ? `, about ${seconds(seconds_left)}` : ""}.`, blocker };
}

/** Returns the moves that have most to copy. */
function movesOf({ count: total, moves }) {
  const copied = ({ copied_bytes: value, total_bytes: max }) => (max === 0 ? "–" : [el("progress", { max, value }), ` ${bytes(value)} of ${bytes(max)}`]);
  return [
    table("Reassignments", [
      ...MOVE_COLUMNS,
      { name: "Triggered by", of: ({ cause }) => cause },
      { name: "Copied", by: ({ copied_bytes }) => copied_bytes, of: copied },
      { name: "State", of: ({ phase, blocker }) => (blocker ? [badge("waiting", "busy"), ` ${blocker}`] : badge(phase)) },
    ], moves.toSorted((a, b) => b.total_bytes - a.total_bytes).slice(0, MOVE_COUNT_MAX)),
    total > MOVE_COUNT_MAX && el("p", { class: "quiet" }, `${count(total - MOVE_COUNT_MAX)} more are not shown.`),
  ];
}
