apiVersion: v2
name: ouzel
description: A Kafka-compatible event-streaming broker, as a secured cluster
type: application
version: 0.1.0
appVersion: 0.1.0
# Pods have a label with their index since 1.28.
kubeVersion: ">=1.28.0-0"
keywords: [kafka, streaming]
