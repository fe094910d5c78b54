"""Follows the pages for operators with real nodes. The commands of a disaster are read from its page."""
