"""Requests in a transaction with a short timeout, which may expire first on a busy machine."""

import contextlib
import time

from harness import wire


@contextlib.contextmanager
def racing_the_timeout(producer):
    """Runs a block that begins a transaction. Accepts a refusal only if the timeout has aborted that transaction."""
    began = time.monotonic()
    try:
        yield
    except wire.Refused:
        has_expired = 1000 * (time.monotonic() - began) >= producer.timeout_ms
        if not has_expired or producer.state() not in ("PrepareAbort", "CompleteAbort"):
            raise
