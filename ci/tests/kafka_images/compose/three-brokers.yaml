x-settings: &settings
  KAFKA_CFG_PROCESS_ROLES: broker,controller
  KAFKA_CFG_LISTENERS: INSIDE://:29092,OUTSIDE://:9092,CONTROLLER://:9093
  KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093,2@kafka-2:9093,3@kafka-3:9093
  KAFKA_CFG_DEFAULT_REPLICATION_FACTOR: 3
services:
  kafka:
    extends: {file: common.yaml, service: small}
    ports: ["9092:9092"]
    environment:
      <<: *settings
      KAFKA_CFG_NODE_ID: 1
      KAFKA_CFG_ADVERTISED_LISTENERS: INSIDE://kafka:29092,OUTSIDE://localhost:9092
    volumes: ["data-1:/bitnami"]
    healthcheck: {test: kafka-broker-api-versions.sh --bootstrap-server kafka:29092, retries: 60}
  kafka-2:
    extends: {file: common.yaml, service: small}
    ports: ["9093:9092"]
    environment:
      <<: *settings
      KAFKA_CFG_NODE_ID: 2
      KAFKA_CFG_ADVERTISED_LISTENERS: INSIDE://kafka-2:29092,OUTSIDE://localhost:9093
    volumes: ["data-2:/bitnami"]
    healthcheck: {test: kafka-broker-api-versions.sh --bootstrap-server kafka-2:29092, retries: 60}
  kafka-3:
    extends: {file: common.yaml, service: small}
    ports: ["9094:9092"]
    environment:
      <<: *settings
      KAFKA_CFG_NODE_ID: 3
      KAFKA_CFG_ADVERTISED_LISTENERS: INSIDE://kafka-3:29092,OUTSIDE://localhost:9094
    volumes: ["data-3:/bitnami"]
    healthcheck: {test: kafka-broker-api-versions.sh --bootstrap-server kafka-3:29092, retries: 60}
  app:
    extends: {file: common.yaml, service: app}
    depends_on: {kafka: &healthy {condition: service_healthy}, kafka-2: *healthy, kafka-3: *healthy}
volumes: {data-1: {}, data-2: {}, data-3: {}}
