"""Finds circles of imports between the files of a crate, and imports of a higher layer. The files of a circle all lead
to each other through `use` and paths, and can only be understood, tested and changed together. Part of ci/deps.
"""

import collections
import os
import re

# The largest circle that each crate may have, in files. Numbers may only go down.
LARGEST = {
    "bench": 2,
    "broker/admin": 1,
    "broker/core": 2,
    "broker/groups": 3,
    "broker/server": 5,
    "broker/transactions": 1,
    "client": 3,
    "protocol": 5,
    "runtime": 2,
    "security": 1,
    "storage": 2,
    "broker/admin-api": 1,
    "tools/cli": 1,
    "tools/migration": 2,
    "tools/mirror": 1,
    "tools/toolkit": 1,
    "broker/remote": 1,
    "broker/bucket": 1,
}
# The folders of a crate, from the lowest to the highest. A folder imports only from the folders before it. `*` stands
# for the files outside of folders. Without it, such files lie between the folders, and only circles limit them.
LAYERS = {
    "broker/server": [
        "security",
        "*",
        "requests",
        "memory",
        "net",
        "config",
        "startup",
        "peers",
        "replication",
        "shard",
        "cluster",
        "connection",
        "partitions",
        "services/comparisons",
        "services/moves",
        "services/repair",
        "services/losses",
        "services/tiers",
        "services/backups",
        "services/coordinators",
        "services/queues",
        "services/groups",
        "services/transactions",
        "services/reports",
        "services",
        "api/kafka",
        "api/native",
        "api/admin",
        "api",
        "node",
    ],
    "protocol": ["codec", "records", "kafka", "native", "peer", "security"],
    "runtime": ["sync", "tail", "ring", "executor", "socket", "host", "sim"],
    "storage": [
        "format",
        "*",
        "metadata_log",
        "state",
        "space",
        "segment",
        "journal",
        "core",
        "read",
        "write",
        "cleanup",
        "recovery",
        "store",
        "transactions",
        "replicated",
        "repair",
        "shard_transfer",
        "copy",
    ],
    "tools/cli": ["*", "commands", "args", "printed_commands", "main"],
}

COMMENTS_AND_STRINGS = re.compile(r'//[^\n]*|/\*.*?\*/|"(?:[^"\\]|\\.)*"|r#".*?"#', re.DOTALL)
USE = re.compile(r"\buse\s+([^;]+);")
VISIBILITY = re.compile(r"\bpub\([^)]*\)")
PATH = re.compile(r"\b(?:crate|self|super)(?:::\w+)+")


def without_tests(text):
    """Removes modules and items that are compiled for tests only."""
    kept, at = [], 0
    for match in re.finditer(r"#\[cfg\((?:all\()?test\b[^\]]*\]\s*", text):
        if match.start() < at:
            continue
        kept.append(text[at : match.start()])
        at = end_of_item(text, match.end())
    return "".join(kept) + text[at:]


def end_of_item(text, at):
    """Returns the end of the item that begins here: behind its `;` or its block."""
    depth = 0
    while at < len(text):
        depth += (text[at] in "({[") - (text[at] in ")}]")
        if depth == 0 and text[at] in ";}":
            return at + 1
        at += 1
    return at


def paths_of_use(tree, prefix=()):
    """Returns the paths of a `use`, such as `a::{b, c::d}`."""
    tree = tree.strip()
    if "{" not in tree:
        return [prefix + tuple(re.sub(r"\s+as\s+\w+$", "", tree).split("::"))]
    head, group = tree.split("{", 1)
    group, depth, parts = group.rsplit("}", 1)[0], 0, [""]
    for letter in group:
        depth += (letter == "{") - (letter == "}")
        if letter == "," and depth == 0:
            parts.append("")
        else:
            parts[-1] += letter
    prefix += tuple(part for part in head.strip().split("::") if part)
    return [path for part in parts if part.strip() for path in paths_of_use(part, prefix)]


class Crate:
    def __init__(self, source):
        self.source, self.modules = source, {}
        for directory, _, names in os.walk(source):
            for name in names:
                if name.endswith(".rs") and not re.search(r"(^|_)tests?\.rs$", name):
                    path = os.path.relpath(os.path.join(directory, name), source)[:-3]
                    parts = () if path == "lib" else tuple(path.split(os.sep))
                    self.modules[parts[:-1] if parts[-1:] == ("mod",) else parts] = os.path.join(directory, name)
        # The names that a module re-exports with `pub use`, with the modules that define them.
        self.passed_on, self.paths = {}, {}
        for module in self.modules:
            self.read(module)

    def read(self, module):
        with open(self.modules[module], encoding="utf-8") as file:
            text = without_tests(COMMENTS_AND_STRINGS.sub('""', file.read()))
        paths = []
        for match in re.finditer(r"\b(pub(?:\([^)]*\))?\s+)?use\s+([^;]+);", text):
            for path in paths_of_use(match[2]):
                path = self.absolute(module, path)
                if path and match[1]:
                    self.passed_on[module + path[-1:]] = path
                elif path:
                    paths.append(path)
        rest = VISIBILITY.sub("", USE.sub("", text))
        paths += [path for found in PATH.findall(rest) if (path := self.absolute(module, tuple(found.split("::"))))]
        self.paths[module] = paths

    def absolute(self, module, path):
        """Returns a path from the root of the crate, or None for a path of another crate."""
        if path[0] == "crate":
            return path[1:]
        if path[0] == "self":
            return module + path[1:]
        if path[0] == "super":
            above = module
            while path and path[0] == "super":
                above, path = above[:-1], path[1:]
            return above + path
        return module + path if module + path[:1] in self.modules else None

    def module_of(self, path):
        """Returns the module that defines an item, through modules that pass it on."""
        for _ in range(5):
            passed = next(
                (
                    self.passed_on[path[:end]] + path[end:]
                    for end in range(len(path), 0, -1)
                    if path[:end] in self.passed_on and path[:end] not in self.modules
                ),
                None,
            )
            if passed is None:
                break
            path = passed
        while path and path not in self.modules:
            path = path[:-1]
        return path

    def imports(self):
        """Returns the modules that each module uses, without itself and the root."""
        return {
            module: {target for path in paths if (target := self.module_of(path)) not in (module, ())}
            for module, paths in self.paths.items()
            if module
        }


def circles(imports):
    """Returns the strongly connected parts of the graph, largest first (Tarjan)."""
    index, low, stack, found = {}, {}, [], []

    def visit(node):
        index[node] = low[node] = len(index)
        stack.append(node)
        for target in imports[node]:
            if target not in index:
                visit(target)
                low[node] = min(low[node], low[target])
            elif target in stack:
                low[node] = min(low[node], index[target])
        if low[node] == index[node]:
            at = stack.index(node)
            found.append(stack[at:])
            del stack[at:]

    for node in imports:
        if node not in index:
            visit(node)
    return sorted(found, key=len, reverse=True)


def layer_of(module, layers):
    """Returns the innermost folder of a module that is a layer."""
    return next((name for name in ("/".join(module[:2]), module[0]) if name in layers), "*")


def upward(imports, layers):
    """Returns the imports of a higher layer, as pairs of modules."""
    names = {module: layer_of(module, layers) for module in imports}
    height = {module: layers.index(name) for module, name in names.items() if name in layers}
    return [
        (module, target) for module in height for target in imports[module] if height[module] < height.get(target, 0)
    ]


def faults(root, lists):
    """Yields the faults, and prints the size of each crate's largest circle. With `lists`, prints all circles."""
    for name, most in LARGEST.items():
        imports = Crate(os.path.join(root, name, "src")).imports()
        found = [circle for circle in circles(imports) if len(circle) > 1]
        size = max(map(len, found), default=1)
        print(f"{name}: {len(imports)} files, the largest circle of imports has {size}")
        if size > most:
            yield f"{name} may have a circle of at most {most} files; `ci/deps --circles` lists them"
        elif size < most:
            yield f"the largest circle of {name} has shrunk: lower LARGEST in ci/programs/circles.py to {size}"
        for module, target in upward(imports, LAYERS.get(name, [])):
            yield f"{name}: {'/'.join(module)} must not import from {'/'.join(target)}, which is above it"
        if lists:
            for circle in found:
                members = set(circle)
                counts = collections.Counter(target for module in circle for target in imports[module] & members)
                print("  " + ", ".join(f"{'/'.join(module)} ({counts[module]})" for module in sorted(circle)))
