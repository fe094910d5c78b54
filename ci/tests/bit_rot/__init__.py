"""Damages the data directory of a broker that does not run, and checks the records that a broker on it serves.

With `-rP`, pytest shows the loss of each case.
"""
