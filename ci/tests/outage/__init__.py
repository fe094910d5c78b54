"""The tools of an operator on a secure cluster, while nodes are down or in maintenance."""
