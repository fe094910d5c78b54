"""Starts nodes with the settings of the image and the variables of public Compose files for Kafka. librdkafka then
produces and consumes in a group through each advertised listener: from another container, or through a published port.

In test_compose_files.py, a container is a set of namespaces. test_programs.py and test_projects.py run the real image
with Podman (apt-get) and Docker Compose (conda-forge). All need root.
"""
