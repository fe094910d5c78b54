"""Seeded sequences of requests. Each request is a usual one, or has a boundary value in one field."""

import contextlib
import random
import re

from harness import schemas, wire
from tests.differential import compare, known

BOUNDARIES_PER_SEQUENCE = 8
# The APIs that change nothing.
READS = re.compile(r".*(Describe|List|Fetch|Find|ForLeaderEpoch).*")


class Diverged(Exception):
    """The brokers have different states, so the rest of the sequence would show nothing new."""


class Sequence:
    """The base of each area. In any text of a request, `$` stands for the unique name of the sequence."""

    # API -> field -> values. A value that is a dictionary sets several fields. `Twice` repeats the row of a list.
    boundaries = {}
    # API -> the versions to use, if not all that both brokers have.
    versions = {}
    # Fixed sequences, for states that chance seldom reaches. A step is an API, or (API, field, value).
    scripts = []

    def __init__(self, kafka, ouzel, seed):
        self.kafka, self.ouzel, self.chance = kafka, ouzel, random.Random(seed)
        self.name, self.ids = f"n{self.chance.getrandbits(36):09x}", compare.Ids()
        # The values for all requests, with the ids and epochs that Kafka has given.
        self.common = {"Name": "$", "Topic": "$", "GroupId": "$", "TimeoutMs": wire.WITHIN_MS}
        self.history, self.found, self.cause = [], {}, ""

    def begin(self):
        # Old records must stay, and in one segment: a fetch from Kafka ends with its segment.
        configs = [{"Name": "retention.ms", "Value": "-1"}, {"Name": "segment.ms", "Value": str(2**63 - 1)}]
        created = self.send("CreateTopics", 7, NumPartitions=2, ReplicationFactor=1, Assignments=[], Configs=configs)
        self.common["TopicId"] = created["Topics"][0]["TopicId"]

    def usual(self):
        """Returns API -> the fields of a request that a client could send now."""
        raise NotImplementedError

    def read_state(self):
        raise NotImplementedError

    def learn(self, api, version, fields, response):
        """Takes note of a response of Kafka."""

    def end(self):
        """Removes the state that a later sequence would see."""

    def advance(self):
        self.step(self.chance.choice(list(self.usual())))

    def step(self, api, field=None, value=None):
        """Sends one request. If it can change the state, compares the states too."""
        versions = [one for one in self.versions.get(api, self.kafka.versions[api]) if one in self.ouzel.versions[api]]
        changed = value if isinstance(value, dict) else {field: value} if field else {}
        versions = [one for one in versions if field in field_names(api, one)] or versions
        version = self.chance.choice([versions[-1], self.chance.choice(versions)])
        label = "".join(f" {name}={short(one)}" for name, one in changed.items())
        self.send(api, version, label, **self.usual()[api] | changed)
        if not READS.fullmatch(api):
            self.cause = f"{api} v{version}{label}, then "
            self.read_state()
            self.cause = ""

    def send(self, api, version, label="", **fields):
        """Sends a request to both brokers, and notes the differences. Returns the response of Kafka."""
        fields = self.named(self.common | fields)
        kafka, ouzel = (
            self.own_rows(side.request(api, version, nested(api, version, given)))
            for side, given in ((self.kafka, fields), (self.ouzel, self.ids.of_ouzel(fields)))
        )
        if not self.cause:
            self.history.append(f"{api} v{version}{label}: {schemas.errors(kafka)}")
        lines = [
            f"{self.cause}{api} v{version}{label}: {path[1:]} is {short(got)}, not {short(expected)}".replace(
                self.name, "$"
            )
            for path, expected, got in compare.differences(kafka, ouzel, self.ids)
        ]
        for line in lines:
            self.found[line] = (
                f"after {self.history}\nrequest: {fields!s:.1000}\nKafka: {kafka!s:.1000}\nouzel: {ouzel!s:.1000}"
            )

        one_refused = not READS.fullmatch(api) and bool(schemas.errors(kafka)) != bool(schemas.errors(ouzel))
        if one_refused or any(entry.diverges for line in lines for entry in known.matching(line)):
            raise Diverged(lines)
        self.learn(api, version, fields, kafka)
        return kafka

    def named(self, value):
        if isinstance(value, dict):
            return {name: self.named(one) for name, one in value.items()}
        if isinstance(value, list):
            return [self.named(one) for one in value]
        return value.replace("$", self.name) if isinstance(value, str) else value

    def own_rows(self, response):
        """Removes the groups and transactions of other sequences from a listing."""
        lists = {"Groups", "TransactionStates"} & response.keys() if "ErrorCode" in response else ()
        return response | {name: [row for row in response[name] if self.name in str(row)] for name in lists}


def run(area, kafka, ouzel, seed):
    """Sends each boundary value of an area once. Returns each difference, as a line, with its circumstances."""
    waiting = [
        (api, field, value)
        for api, fields in area.boundaries.items()
        for field, values in fields.items()
        for value in values
    ]
    random.Random(seed).shuffle(waiting)
    found = {}
    for script in area.scripts:
        with started(area(kafka, ouzel, f"{area.__name__} {seed} {script}"), found) as sequence:
            for step in script:
                sequence.step(*[step] if isinstance(step, str) else step)

    for number in range(2 * len(waiting)):
        with started(area(kafka, ouzel, f"{area.__name__} {seed} {number}"), found) as sequence:
            for _ in range(min(len(waiting), BOUNDARIES_PER_SEQUENCE)):
                sequence.advance()
                sequence.step(*waiting.pop())
        if not waiting:
            return found
    raise AssertionError(
        f"the usual requests differ so often that {len(waiting)} boundary values were not sent: {list(found)}"
    )


@contextlib.contextmanager
def started(sequence, found):
    """Runs a sequence until it ends or diverges. Adds its differences to `found`."""
    sequence.begin()
    with contextlib.suppress(Diverged):
        yield sequence
    sequence.end()
    found.update(sequence.found)


def nested(api, version, flat):
    """Returns the fields of a request, given by their names at any depth. A list that is not given gets one row."""
    layout = schemas.Layout(f"{api}Request", version)

    def fill(fields, given):
        row = {}
        for field in layout.present(fields):
            name, kind = field["name"], field["type"]
            if re.match(r"\[\][A-Z]", kind):
                rows = given.get(name, [{}])
                row[name] = rows and [fill(layout.parts(field, kind[2:]), given | one) for one in rows]
            elif name in given:
                row[name] = given[name](given) if callable(given[name]) else given[name]
            if name == flat.get("Twice"):
                row[name] = row[name] * 2
        return row

    return fill(layout.schema["fields"], flat)


def field_names(api, version):
    layout = schemas.Layout(f"{api}Request", version)
    names = lambda fields: [
        name for field in layout.present(fields) for name in (field["name"], *names(field.get("fields", [])))
    ]
    return names(layout.schema["fields"])


def short(value):
    text = value.hex() if isinstance(value, bytes) else str(value)
    return f"<{len(text.encode())} bytes>" if len(text) > 80 else text or "''"
