apiVersion: v2
name: ouzel
description: A Kafka-compatible event-streaming broker, as a secured cluster
type: application
version: 0.2.0
appVersion: 0.2.0
# Pods have a label with their index since 1.28.
kubeVersion: ">=1.28.0-0"
keywords: [kafka, streaming]
