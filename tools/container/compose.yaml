# One node. Kafka clients use localhost:9092 on this host, and ouzel:9092 in other services. The schema registry is on
# port 8081 of the same hosts. See docs/getting-started/docker.md.
# Insecure: this host and the other services may do everything. For TLS, authentication and ACLs, add --secure.
name: ouzel
services:
  ouzel:
    image: localhost/ouzel:0.2.0
    # Each shard has a port above the native one. For more shards, publish more ports.
    command:
      - serve
      - --shards=2
      - --kafka=0.0.0.0:9092,host-kafka=0.0.0.0:19092
      - --native=0.0.0.0:9192,host-native=0.0.0.0:19192
      - --http=8081
    security_opt: ["seccomp=./seccomp.json", "no-new-privileges"]
    cap_drop: [ALL]
    read_only: true
    healthcheck:
      test: [CMD, ouzel, health]
      interval: 5s
      start_period: 60s
    restart: unless-stopped
    stop_grace_period: 70s
    environment:
      OUZEL_ADVERTISE: ouzel,host-kafka=127.0.0.1:9092,host-native=127.0.0.1:9192
    ports: ["127.0.0.1:9092:19092", "127.0.0.1:9191:9191", "127.0.0.1:9192-9194:19192-19194", "127.0.0.1:8081:8081"]
    volumes: ["data:/var/lib/ouzel"]
volumes:
  data:
