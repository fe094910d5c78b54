"""Fails if a runbook or an alert has no test in this suite."""

import ast
import pathlib
import re

from harness.runbook import sections_of
from tests.runbooks.prometheus import RULES

SUITE = pathlib.Path(__file__).parent
# In a page on operation, a section with commands or steps is a runbook. In a page on problems, every section is one.
STEPS = re.compile(r"```sh|^1\. |\| (Remedy|Steps|Action) \|", re.MULTILINE)
# The pages and sections that this suite leaves out, each with the reason.
EXEMPT = {
    "guides/deployment.md": "ci/tests/package installs a host",
    "guides/kubernetes.md": "ci/tests/helm has a Kubernetes",
    "guides/console.md": "ci/tests/console has the browser",
    "guides/load-generator.md": "it describes a client",
    "guides/cluster.md, Try it on one host": "the command starts its own nodes; tools/cli/tests runs it",
    "guides/troubleshooting.md, Connection and authentication errors": "an index of messages",
    "guides/troubleshooting.md, Errors of clients": "an index of messages",
    "guides/troubleshooting.md, A broker does not start": "an index of messages",
    "guides/disaster-recovery.md, The result of a recovery": "it has no steps",
    "guides/disaster-recovery.md, Clients after a loss": "it has no steps",
    "guides/production.md, Sizing": "its list is a formula",
    "guides/logs.md, Logs as JSON": "it has no steps",
}


def test_every_runbook_has_a_test():
    followed = {", ".join(arguments) for arguments in contexts("Section")}
    required = {f"{page}, {heading}" for page, heading in runbooks() if page not in EXEMPT}

    assert required - followed == {name for name in EXEMPT if ", " in name}


def test_every_alert_has_a_test():
    real = {name for arguments in contexts("prometheus.fires") for name in arguments}
    synthetic = set(re.findall(r"- alertname: (\w+)", (SUITE / "synthetic.yml").read_text()))

    assert real | synthetic == set(re.findall(r"- alert: (\w+)", RULES.read_text()))


def runbooks():
    """Yields the page and the heading of each runbook."""
    summary = sections_of("SUMMARY.md")["Summary"]
    for part in "operation", "problems":
        for page in re.findall(r"\]\((.+\.md)\)", summary.split(f"# Guides: {part}")[1].split("\n# ")[0]):
            for index, (heading, text) in enumerate(sections_of(page).items()):
                if STEPS.search(text) or (part == "problems" and index > 0 and heading != "Limitations"):
                    yield page, heading


def contexts(function):
    """Yields the arguments of each `with function(...)` of the suite. They are texts, or constants of their module."""
    for path in SUITE.glob("*.py"):
        module = ast.parse(path.read_text())
        constants = {ast.unparse(one.targets[0]): one.value for one in module.body if isinstance(one, ast.Assign)}
        for item in ast.walk(module):
            if isinstance(item, ast.withitem) and ast.unparse(item).startswith(f"{function}("):
                yield [ast.literal_eval(constants.get(ast.unparse(one), one)) for one in item.context_expr.args]
