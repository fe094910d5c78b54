// Compares two texts line by line, using their longest common subsequence.

/** Unchanged lines that are shown before and after each change. */
const CONTEXT_LINE_COUNT = 3;
/** The comparison needs time and memory for each pair of lines between the first and the last change. */
const PAIR_COUNT_MAX = 4_000_000;

/**
 * Returns the changed lines and their context as `{ sign, line }`, or null if that would take too long. The sign is
 * "+", "-" or a space, and a line "…" stands for the unchanged ones that are left out.
 */
export function lineDiff(before, after) {
  const shorter = Math.min(before.length, after.length);
  let [head, tail] = [0, 0];
  while (head < shorter && before[head] === after[head]) head += 1;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail += 1;

  const [old, fresh] = [before, after].map((lines) => lines.slice(head, lines.length - tail));
  if (old.length + fresh.length === 0) return [];
  if (old.length * fresh.length > PAIR_COUNT_MAX) return null;

  const rows = [...after.slice(0, head).map(unchanged), ...aligned(old, fresh), ...after.slice(after.length - tail).map(unchanged)];
  const isShown = rows.map((_, index) =>
    rows.slice(Math.max(index - CONTEXT_LINE_COUNT, 0), index + CONTEXT_LINE_COUNT + 1).some(({ sign }) => sign !== " "));
  return rows.flatMap((row, index) => (isShown[index] ? row : index === 0 || isShown[index - 1] ? unchanged("…") : []));
}

/** Returns all lines of both texts with their signs. */
function aligned(before, after) {
  // common[i][j] is the number of lines that before.slice(i) and after.slice(j) have in common.
  const common = Array.from({ length: before.length + 1 }, () => new Uint16Array(after.length + 1));
  for (let i = before.length - 1; i >= 0; i -= 1) {
    for (let j = after.length - 1; j >= 0; j -= 1) {
      common[i][j] = before[i] === after[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
    }
  }

  const rows = [];
  for (let [i, j] = [0, 0]; i < before.length || j < after.length;) {
    const isSame = before[i] === after[j];
    const isRemoved = !isSame && i < before.length && common[i + 1][j] === common[i][j];
    rows.push(isRemoved ? { sign: "-", line: before[i] } : { sign: isSame ? " " : "+", line: after[j] });
    if (isSame || isRemoved) i += 1;
    if (!isRemoved) j += 1;
  }
  return rows;
}

function unchanged(line) {
  return { sign: " ", line };
}
