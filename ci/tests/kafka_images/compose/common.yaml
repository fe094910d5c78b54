# The parts that all files share. The host reaches a broker at localhost:9092, and services at kafka:29092.
services:
  small:
    image: ${IMAGE}
    environment: {OUZEL_SHARDS: 1, OUZEL_JOURNAL_BYTES_MAX: 32MiB}
  broker:
    extends: small
    ports: ["9092:9092"]
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: INSIDE://:29092,OUTSIDE://:9092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka:29092,OUTSIDE://localhost:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
  app:
    image: ${IMAGE}
    container_name: app
    command: sh -c 'echo ${RECORD} | kafka-console-producer --bootstrap-server kafka:29092 --topic orders $$OPTIONS'
