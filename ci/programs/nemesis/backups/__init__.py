"""The backups of a run with a bucket.

drill     makes backups and reads old records during the faults; in the end it restores backups and a deleted topic
checker   the rules that a restored cluster keeps
planted   restored states that each break a rule
"""
