"""Compares two responses, field by field."""

import struct

from harness import schemas, wire

# Texts for people, addresses, and values that depend on a clock or on elections.
IGNORED = {
    "ErrorMessage",
    "Documentation",
    "ThrottleTimeMs",
    "Port",
    "ClusterId",
    "TransactionStartTimeMs",
    "LastTimestamp",
    "CoordinatorEpoch",
}
# The fields whose values each broker chooses, and the kind of each.
IDS = {
    "TopicId": "topic",
    "ProducerId": "producer",
    "V3AndBelowProducerId": "producer",
    "MemberId": "member",
    "Leader": "member",
    **dict.fromkeys(["MemberEpoch", "GroupEpoch", "AssignmentEpoch", "GenerationIdOrMemberEpoch"], "epoch"),
}
NO_IDS = (schemas.NO_ID, -1, "", None)
MEMBER_ID_REQUIRED = 79
# The lists that are compared as maps, and their keys.
MAPS = {"Configs": "Name", "Values": "Key"}
# The fields by which a client finds the row of an error. It reads no other field of that row.
ROW_KEYS = {
    "Name",
    "Topic",
    "TopicId",
    "Index",
    "Partition",
    "PartitionIndex",
    "GroupId",
    "TransactionalId",
    "ResourceName",
    "Key",
    "Entity",
}


class Ids:
    """The one-to-one map from the ids that Kafka has chosen to those of ouzel."""

    def __init__(self):
        self.known = {}

    def match(self, field, kafka, ouzel):
        """Returns whether two ids name the same thing. Two new ids do from now on."""
        if kafka in NO_IDS or ouzel in NO_IDS:
            return kafka == ouzel
        known = self.known.setdefault(IDS[field], {})
        if kafka not in known and ouzel not in known.values():
            known[kafka] = ouzel
        return known.get(kafka) == ouzel

    def of_ouzel(self, value, field=None):
        """Returns the fields of a request with the ids of ouzel."""
        if isinstance(value, dict):
            return {name: self.of_ouzel(one, name) for name, one in value.items()}
        if isinstance(value, list):
            return [self.of_ouzel(one, field) for one in value]
        return self.known.get(IDS.get(field), {}).get(value, value)


def differences(kafka, ouzel, ids, path=""):
    """Yields (path, Kafka's value, ouzel's value). The order of rows does not count, but that of batches does."""
    field = path.rpartition(".")[2]
    if field == "Records":
        kafka, ouzel = batches(kafka), batches(ouzel)
    elif field in MAPS:
        kafka, ouzel = (rows and {row[MAPS[field]]: row for row in rows} for rows in (kafka, ouzel))

    if isinstance(kafka, dict) and isinstance(ouzel, dict):
        names = (kafka.keys() | ouzel.keys()) - IGNORED
        if kafka.get("ErrorCode") != ouzel.get("ErrorCode"):
            yield (
                f"{path}.ErrorCode",
                *(one.get("ErrorCode", min(schemas.errors(one), default=0)) for one in (kafka, ouzel)),
            )
            return
        if kafka.get("ErrorCode"):
            names &= ROW_KEYS | ({"MemberId"} if kafka["ErrorCode"] == MEMBER_ID_REQUIRED else set())
        for name in sorted(names):
            yield from differences(kafka.get(name), ouzel.get(name), ids, f"{path}.{name}")
    elif isinstance(kafka, list) and isinstance(ouzel, list) and len(kafka) == len(ouzel):
        for pair in zip(sorted(kafka, key=order), sorted(ouzel, key=order)):
            yield from differences(*pair, ids, path)
    elif not (ids.match(field, kafka, ouzel) if field in IDS else kafka == ouzel):
        yield path, *(summary(one) for one in (kafka, ouzel))


def summary(value):
    if isinstance(value, list):
        return f"{len(value)} rows" + "".join(f" with error {error}" for error in schemas.errors(value))
    return "present" if isinstance(value, dict) else value


def order(value):
    """Returns a key for sorting that has nothing that a broker chooses."""
    if isinstance(value, dict):
        return str(
            [
                order(value[name])
                for name in sorted(value, key=lambda name: name not in ROW_KEYS)
                if name not in {*IGNORED, *IDS}
            ]
        )
    return str(sorted(map(order, value)) if isinstance(value, list) else value)


def batches(records):
    found = []
    for index, (base, end, data) in enumerate(wire.batches(records or b"")):
        attributes, _, _, timestamp, producer, epoch, sequence = struct.unpack_from(">hiqqqhi", data, 21)
        # A marker has the broker's time, and its value has the epoch of the coordinator.
        content = {"Marker": data[66:70]} if attributes & wire.CONTROL else {"Timestamp": timestamp, "Data": data[61:]}
        found.append(
            {
                "Index": index,
                "Offsets": (base, end),
                "Attributes": attributes,
                "ProducerId": producer,
                "ProducerEpoch": epoch,
                "Sequence": sequence,
                **content,
            }
        )
    return found
