services:
  kafka:
    extends: {file: common.yaml, service: broker}
    volumes: ["data:/tmp/kraft-combined-logs"]
    healthcheck: {test: ./opt/kafka/bin/kafka-topics.sh --bootstrap-server localhost:9092 --list, retries: 60}
  app:
    extends: {file: common.yaml, service: app}
    depends_on: {kafka: {condition: service_healthy}}
volumes: {data: {}}
