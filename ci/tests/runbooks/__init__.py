"""Follows the pages for operators with real nodes. The commands of a disaster are read from its page.

  restore   a node is backed up, all disks are lost, and the backup becomes a cluster of three again
  majority  two of three nodes are lost; the survivor becomes a cluster, and refuses an old member
  merge     three of five nodes are lost; the other two become a cluster with every partition that either has
  rescue    two of five nodes are lost, and with them the majority of some partitions and the only copy of others
  damage    the journals of all three nodes are damaged at once; a rescue keeps the records before the damage
  racks     librdkafka, Java and the native client read in their own rack, and go on when its node ends
  returns   partitions change their shards, leave a node and return; `ouzel inspect --verify` finds no damage
  arrival   a node loses the segments of a move that has not ended; it copies them again, and the move ends
  cores     the nodes get more shards, and an old topic spreads over them under load

`ci/elastic --upgrade` follows the page on upgrades. The last line is `N passed, N failed, N skipped`.
"""
from harness import command, install, nodes
from harness.results import Results

SCENARIOS = {"restore": 3, "majority": 3, "merge": 5, "rescue": 5, "damage": 3, "racks": 3, "returns": 4, "arrival": 4, "cores": 3}
SETTINGS = {"journal.bytes.max": "32MiB", "group.initial.rebalance.delay.ms": 0}


def main():
    parser = command.parser("ci/runbooks", __doc__)
    parser.add_argument("--only", choices=SCENARIOS, action="append", help="only these scenarios")
    asked, results = parser.parse_args(), Results()
    command.prepare_clients()
    install.Installed().use()
    from suites.runbooks import disasters, places
    plays = {"restore": disasters.restore, "majority": disasters.majority, "merge": disasters.merge, "rescue": disasters.rescue,
             "damage": disasters.damage, "racks": places.racks, "returns": places.returns,
             "arrival": places.arrival, "cores": places.cores}
    binary = command.ouzel(asked.profile)
    for name in asked.only or SCENARIOS:
        print(f"\n{name}")
        with results.directory(f"runbook-{name}", asked.keep) as directory:
            plays[name](nodes.Cluster(binary, directory, SCENARIOS[name], shards=4, settings=SETTINGS), results)
    return results.end()
