"""The loop of the host programs in Python. A host program has one client library. It reads one JSON object per line
from stdin and prints one response per line. Its members of groups print their events between the responses (member.py).
"""

import json
import os
import sys
import traceback


class Unsupported(Exception):
    """The client does not have this feature. The cell of the table says so."""


class Refused(Exception):
    """An error of the broker or the client. `code` is Kafka's error code, or None if the client hides it."""

    def __init__(self, code, text):
        super().__init__(text)
        self.code = code


def serve(verbs, refusal):
    """Handles commands until stdin ends. `verbs` has a method for each command. `refusal(exception)` returns the error
    code of the client's own exceptions.
    """
    for line in sys.stdin:
        command = json.loads(line)
        verb = command.pop("do")
        try:
            method = getattr(verbs, "do_" + verb, None)
            if method is None:
                raise Unsupported(verb)
            response = {"ok": method(**command)}
        except Unsupported as why:
            response = {"unsupported": str(why)}
        except Exception as error:
            traceback.print_exc()
            code = error.code if isinstance(error, Refused) else refusal(error)
            response = {"error": {"code": code, "text": f"{type(error).__name__}: {error}"}}
        os.write(1, json.dumps(response).encode() + b"\n")
    # Members end without leaving their groups.
    os._exit(0)
