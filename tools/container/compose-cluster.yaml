# Three nodes. Kafka clients use localhost:9092, 9093 and 9094 on this host, and ouzel-0:9092 to ouzel-2:9092 in other
# services, with TLS and authentication. The schema registry is on ports 8081 to 8083 of this host, and on port 8081 of
# each node. OUZEL_TOKEN_FILE names the file of the cluster token. See docs/getting-started/docker.md.
name: ouzel-cluster
x-node: &node
  image: localhost/ouzel:0.2.0
  # Each shard has a port above the native one. For more shards, publish more ports.
  command:
    - serve
    - --shards=2
    - --kafka=0.0.0.0:9092,host-kafka=0.0.0.0:19092
    - --native=0.0.0.0:9192,host-native=0.0.0.0:19192
    - --http=8081
    - --join=ouzel-0,ouzel-1,ouzel-2
  security_opt: ["seccomp=./seccomp.json", "no-new-privileges"]
  secrets: [ouzel-token]
  cap_drop: [ALL]
  read_only: true
  # Needs no majority, so that services that depend on a node can start while another node is down.
  healthcheck:
    test: [CMD, ouzel, health, --local]
    interval: 5s
    start_period: 60s
  restart: unless-stopped
  stop_grace_period: 70s
services:
  ouzel-0:
    <<: *node
    environment:
      OUZEL_NODE_ID: "0"
      OUZEL_TOKEN_FILE: /run/secrets/ouzel-token
      OUZEL_ADVERTISE: ouzel-0,host-kafka=127.0.0.1:9092,host-native=127.0.0.1:9192
    ports: ["127.0.0.1:9092:19092", "127.0.0.1:9191:9191", "127.0.0.1:9192-9194:19192-19194", "127.0.0.1:8081:8081"]
    volumes: ["data-0:/var/lib/ouzel"]
  ouzel-1:
    <<: *node
    environment:
      OUZEL_NODE_ID: "1"
      OUZEL_TOKEN_FILE: /run/secrets/ouzel-token
      OUZEL_ADVERTISE: ouzel-1,host-kafka=127.0.0.1:9093,host-native=127.0.0.1:9292
    ports: ["127.0.0.1:9093:19092", "127.0.0.1:9291:9191", "127.0.0.1:9292-9294:19192-19194", "127.0.0.1:8082:8081"]
    volumes: ["data-1:/var/lib/ouzel"]
  ouzel-2:
    <<: *node
    environment:
      OUZEL_NODE_ID: "2"
      OUZEL_TOKEN_FILE: /run/secrets/ouzel-token
      OUZEL_ADVERTISE: ouzel-2,host-kafka=127.0.0.1:9094,host-native=127.0.0.1:9392
    ports: ["127.0.0.1:9094:19092", "127.0.0.1:9391:9191", "127.0.0.1:9392-9394:19192-19194", "127.0.0.1:8083:8081"]
    volumes: ["data-2:/var/lib/ouzel"]
secrets:
  ouzel-token:
    # The file keeps its mode, and user 65532 must read it. So keep it readable, in a directory that is private.
    file: "${OUZEL_TOKEN_FILE:?name the file of the cluster token, see docs/getting-started/docker.md}"
volumes:
  data-0:
  data-1:
  data-2:
