"""Follows the pages for operators on five secure nodes, under an application, and fires their alerts in Prometheus.

Installs Prometheus and jq (apt-get) when they are missing. The faults of disks need root.
"""
