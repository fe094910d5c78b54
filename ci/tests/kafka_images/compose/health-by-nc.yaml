services:
  kafka:
    extends: {file: common.yaml, service: broker}
    user: "1234:5678"
    volumes: ["data:/var/lib/kafka/data"]
    healthcheck: {test: nc -z localhost 9092 || exit 1, retries: 60}
  app:
    extends: {file: common.yaml, service: app}
    depends_on: {kafka: {condition: service_healthy}}
volumes: {data: {}}
