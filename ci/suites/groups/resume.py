"""The scenario with a restart of the broker. All clients play it at once, because there is only one broker. Each client
has one group that lives through the restart, and one that leaves before it and returns after it.
"""
from concurrent.futures import ThreadPoolExecutor

from harness import nodes

NAME = "resume"


def play(plays, broker, judge):
    """Plays the scenario. `plays` has one entry for each client. `judge(client, faults)` takes the results."""
    going, alive = {}, {}
    for play in plays:
        through, gone = play.stage({"t": 4}, name="through"), play.stage({"u": 4}, name="gone")
        alive[play] = (through, gone)
        through.start_all(["a", "b"])
        gone.start_all(["a", "b"])

    def step(work):
        """Runs a step for all clients that have not failed yet, at the same time."""
        def one(play):
            try:
                work(play, *alive[play])
                return None
            except Exception as fault:
                return str(fault) or repr(fault)

        with ThreadPoolExecutor(len(plays)) as pool:
            faults = dict(zip(list(alive), pool.map(one, list(alive))))
        for play, fault in faults.items():
            if fault:
                judge(play.client, {NAME: fault})
                del alive[play]

    def before(play, through, gone):
        for s in (through, gone):
            s.until_shared(2, 2)
            s.progressed()
        gone.close_all()
        gone.kafka.commit(f"{gone.group}-tool", list(gone.topics)[0], 0, 7, "größe 7")
        going[play] = gone.kafka.committed(gone.group)

    def after(play, through, gone):
        faults = {}
        found = gone.kafka.committed(gone.group)
        faults["committed offsets are as before"] = "" if found == going[play] else f"before {going[play]}, after {found}"
        found = gone.kafka.committed(f"{gone.group}-tool")
        wanted = {f"{list(gone.topics)[0]}/0": [7, "größe 7"]}
        faults["metadata of a commit is as before"] = "" if found == wanted else f"wanted {wanted}, got {found}"
        gone.start_all(["c", "d"])
        gone.until_shared(2, 2)
        through.until(lambda: through.shares() == [2, 2], "the group that lived through it owns everything")
        for s in (through, gone):
            s.progressed()
        through.start("e")
        through.until_balanced()
        for s in (through, gone):
            s.drained()
            s.close_all()
        faults |= {f"lived through it: {title}": fault for title, fault in through.judged().items()}
        faults |= {f"came back: {title}": fault for title, fault in gone.judged(each_once=True).items()}
        judge(play.client, faults)

    step(before)
    broker.stop()
    broker.start()
    if isinstance(broker, nodes.Cluster):
        # If a coordinator moves later, a member may repeat records whose commit was refused.
        broker.wait_for_preferred_leaders()
    step(after)
