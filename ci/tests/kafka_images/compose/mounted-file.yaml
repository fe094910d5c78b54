services:
  kafka:
    extends: {file: common.yaml, service: small}
    ports: ["9092:9092"]
    volumes: ["data:/tmp/kafka-logs", "./server.properties:/mnt/shared/config/server.properties:ro"]
    healthcheck: {test: kafka-cluster.sh cluster-id --bootstrap-server kafka:29092, retries: 60}
  app:
    extends: {file: common.yaml, service: app}
    depends_on: {kafka: {condition: service_healthy}}
volumes: {data: {}}
