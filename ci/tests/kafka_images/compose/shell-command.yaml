services:
  kafka:
    extends: {file: common.yaml, service: broker}
    environment: {KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"}
    volumes: ["data:/kafka"]
    command:
      - bash
      - -c
      - |
        /etc/confluent/docker/run &
        trap 'kill $$!; wait' TERM
        until kafka-broker-api-versions --bootstrap-server kafka:29092; do sleep 1; done
        kafka-topics --bootstrap-server kafka:29092 --create --if-not-exists --topic orders --partitions 2
        wait
    healthcheck: {test: kafka-topics --bootstrap-server kafka:29092 --list | grep -qx orders, retries: 60}
  app:
    extends: {file: common.yaml, service: app}
    depends_on: {kafka: {condition: service_healthy}}
volumes: {data: {}}
