"""Checks of TLS, authentication, ACLs and quotas, with real brokers and clients."""
