# Three members with TLS and authentication: docker compose up --wait
name: concord

x-member: &member
  build: .
  restart: unless-stopped
  stop_grace_period: 30s
  depends_on:
    keys: {condition: service_completed_successfully}
  command: >-
    serve --env=prod --cluster=concord --join=n1,n2,n3 --no-multicast --data-dir=data --client-addr=:2379
    --secret-file=/keys/secret --root-token-file=/keys/root.token --tls-authority=/keys
  environment: &environment # for 'docker compose exec'
    CONCORD_TOKEN_FILE: /keys/root.token
    CONCORD_CLIENT_TLS_CA: /keys/ca.pem
  healthcheck: {test: [CMD, concord, cluster, level], interval: 5s, start_period: 1m}

services:
  keys: {build: ., command: pod keys concord --dir=., volumes: ["keys:/var/lib/concord"]}
  n1:
    <<: *member
    hostname: n1
    environment: {<<: *environment, CONCORD_NAME: n1}
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["n1:/var/lib/concord", "keys:/keys:ro"]
  n2:
    <<: *member
    hostname: n2
    environment: {<<: *environment, CONCORD_NAME: n2}
    ports: ["127.0.0.1:2479:2379"]
    volumes: ["n2:/var/lib/concord", "keys:/keys:ro"]
  n3:
    <<: *member
    hostname: n3
    environment: {<<: *environment, CONCORD_NAME: n3}
    ports: ["127.0.0.1:2579:2379"]
    volumes: ["n3:/var/lib/concord", "keys:/keys:ro"]

volumes: {keys: {}, n1: {}, n2: {}, n3: {}}
