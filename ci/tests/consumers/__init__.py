"""Checks that consumers read at their own pace, without starving or slowing each other."""
