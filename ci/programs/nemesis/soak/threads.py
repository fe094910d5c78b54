"""The threads of a soak's clients."""

import contextlib
import threading
import time
import traceback


@contextlib.contextmanager
def repeating(history, pause_s, *turns):
    """Repeats each function in a thread of its own during the block. An error ends that thread, and fails the run."""
    ending = threading.Event()

    def repeat(turn):
        try:
            while not ending.wait(pause_s):
                turn()
        except Exception as error:
            traceback.print_exc()
            history.note("failed", f"a client has crashed: {error!r}", time.monotonic())

    threads = [threading.Thread(target=repeat, args=(turn,), daemon=True) for turn in turns]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        ending.set()
    for thread in threads:
        thread.join()
