"""Starts nodes with the settings of the image and the variables of public Compose files for Kafka. librdkafka then
produces and consumes in a group through each advertised listener: from another container, or through a published port.

A container is a set of namespaces here, so this needs root but no engine. ci/tests/package runs the real image.
"""
