services:
  kafka:
    extends: {file: common.yaml, service: broker}
    environment:
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:SASL_PLAINTEXT,OUTSIDE:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_SASL_ENABLED_MECHANISMS: PLAIN
      KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL: PLAIN
      KAFKA_LISTENER_NAME_INSIDE_PLAIN_SASL_JAAS_CONFIG: &users >-
        org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="admin-secret"
        user_admin="admin-secret" user_alice="alice-secret";
      KAFKA_LISTENER_NAME_OUTSIDE_PLAIN_SASL_JAAS_CONFIG: *users
    volumes: ["data:/var/lib/kafka/data", &login "./client.properties:/client.properties:ro"]
    healthcheck: {test: kafka-topics --bootstrap-server kafka:29092 --command-config /client.properties --list, retries: 60}
  app:
    extends: {file: common.yaml, service: app}
    depends_on: {kafka: {condition: service_healthy}}
    environment: {OPTIONS: --producer.config /client.properties}
    volumes: [*login]
volumes: {data: {}}
