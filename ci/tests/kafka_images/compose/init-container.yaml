services:
  kafka:
    extends: {file: common.yaml, service: broker}
    environment: {KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"}
    volumes: ["data:/bitnami/kafka"]
  init:
    image: ${IMAGE}
    depends_on: [kafka]
    entrypoint: [/bin/sh, -ec]
    command:
      - |
        cub kafka-ready -b kafka:29092 1 60
        kafka-topics --bootstrap-server kafka:29092 --create --if-not-exists --topic orders --partitions 3 --replication-factor 1
  app:
    extends: {file: common.yaml, service: app}
    depends_on: {init: {condition: service_completed_successfully}}
volumes: {data: {}}
