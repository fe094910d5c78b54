"""Uses the web console in a real browser (Debian's Chromium without a window) with a real broker, as a person would.
Takes screenshots of every page on a small and on a large screen, light and dark, in target/console.

Installs Chromium, its driver and kcat (apt-get) and selenium and Confluent's serializers (PyPI) when they are missing.
"""
