"""The users with which a request is tried. Each one is named after its permissions."""

import collections

from harness.connections import DENY, OPERATIONS, PREFIXED, RESOURCES, acl
from tests.security.cases import PREFIX, PUBLIC

# In Kafka, ClusterAction lets a client act as a broker. In ouzel it grants only WriteTxnMarkers, so no user here
# has it.
AS_BROKER = ("ClusterAction", "Cluster")
EVERYTHING = [
    (operation, kind) for kind in RESOURCES for operation in OPERATIONS if operation not in ("All", "ClusterAction")
]
# The operations whose permission includes that of another one.
IMPLYING = {"Describe": ["Read", "Write", "Delete", "Alter"], "DescribeConfigs": ["AlterConfigs"]}
# Pairs of permissions of which a request needs only one.
ALTERNATIVES = [
    {("Create", "Topic"), ("Create", "Cluster")},
    {("Delete", "Topic"), ("Delete", "Cluster")},
    {("Write", "Topic"), ("IdempotentWrite", "Cluster")},
]

User = collections.namedtuple("User", "name allowed denied")
NOBODY = User("nothing", (), ())


def permissions(needs):
    """Returns the pairs of operation and type of resource in a text such as `Read Group, Read Topic`."""
    return tuple(tuple(need.split()) for need in needs.split(", ") if need)


def name_of(*needs):
    return "-".join(operation + kind for operation, kind in needs)


def exact(needs):
    return User(f"only-{name_of(*permissions(needs))}", permissions(needs), ())


def lacking(needs):
    """Returns the user without permissions, and two for each need: one with all other permissions, and one with all
    permissions and a deny.
    """
    found = [NOBODY]
    for need in permissions(needs):
        operation, kind = need
        equal = {need}.union(*(pair for pair in ALTERNATIVES if need in pair))
        granting = equal | {(other, kind) for other in IMPLYING.get(operation, [])}
        found.append(User(f"all-but-{name_of(need)}", tuple(one for one in EVERYTHING if one not in granting), ()))
        found.append(
            User(f"denied-{name_of(need)}", tuple(("All", kind) for kind in RESOURCES), (AS_BROKER, *sorted(equal)))
        )
    return found


def of(needs):
    return [exact(needs), *lacking(needs)]


def acls(users):
    """Returns the ACLs of these users."""

    def one(user, operation, kind, **rest):
        return acl(
            user.name, operation, kind, **({} if kind == "Cluster" else {"name": PREFIX, "pattern": PREFIXED}), **rest
        )

    # Write on any topic would allow InitProducerId.
    public = [acl("*", operation, "Topic", PUBLIC) for operation in ("Read", "Delete")]
    return [
        *public,
        *(one(user, *need) for user in users for need in user.allowed),
        *(one(user, *need, permission=DENY) for user in users for need in user.denied),
    ]
