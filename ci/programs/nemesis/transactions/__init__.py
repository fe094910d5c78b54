"""The load and the checks of `ci/nemesis --transactions`.

clients.py   the producers, consumers and consume-transform-produce loops, which write the history
stable.py    the requests for last stable offsets and pending offsets
checker.py   the history, and the rules that judge it
run.py       a run with this load
planted.py   histories that break each rule
"""
