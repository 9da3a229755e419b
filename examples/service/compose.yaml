# Five replicas of the service on one machine, each in a container of its own:
#
#   cd examples/service
#   [ -e .env ] || for name in QUORUMLOCK_SECRET OPERATOR_TOKEN; do echo "$name=$(openssl rand -base64 32)"; done >.env
#   docker compose up --build
#
# The first start needs all five. Then any two containers may be killed, and one that restarts with an empty volume heals.
# On five machines, give each one service of this file, and change four things: publish port 7000, put the machines' names
# into QUORUMLOCK_PEERS and QUORUMLOCK_ADDRESS, and set LEDGER to a PostgreSQL URL. Copy the same .env to all machines.
name: quorumlock-service

x-replica: &replica
  image: quorumlock-service # which app-1 builds for all
  restart: unless-stopped
  stop_grace_period: 30s # app.Serve may take about 25

x-environment: &environment
  QUORUMLOCK_PEERS: app-1:7000,app-2:7000,app-3:7000,app-4:7000,app-5:7000
  QUORUMLOCK_LISTEN: ":7000"
  QUORUMLOCK_DIR: /data/quorumlock
  QUORUMLOCK_SECRET: ${QUORUMLOCK_SECRET:?put a secret from openssl rand -base64 32 into examples/service/.env}
  QUORUMLOCK_ALLOW_PLAINTEXT: # from .env, and only while you turn the secret on: see docs/SECURITY.md
  OPERATOR_TOKEN: ${OPERATOR_TOKEN:-} # for the dashboard and its actions
  HTTP: ":8080"
  LEDGER: /ledger/ledger.db

services:
  app-1:
    <<: *replica
    build:
      context: ../..
      dockerfile_inline: |
        FROM golang:1.27 AS build
        COPY . /src
        # The final image has no time zone files. timetzdata embeds them, for schedules with CRON_TZ.
        RUN cd /src && CGO_ENABLED=0 go build -tags timetzdata -o /service ./examples/service
        FROM scratch
        COPY --from=build /service /service
        ENTRYPOINT ["/service"]
    hostname: app-1 # the directory is bound to it
    environment: {<<: *environment, QUORUMLOCK_ADDRESS: "app-1:7000"}
    volumes: ["data-1:/data", "ledger:/ledger"]
    ports: ["127.0.0.1:8081:8080"]
  app-2:
    <<: *replica
    hostname: app-2
    environment: {<<: *environment, QUORUMLOCK_ADDRESS: "app-2:7000"}
    volumes: ["data-2:/data", "ledger:/ledger"]
    ports: ["127.0.0.1:8082:8080"]
  app-3:
    <<: *replica
    hostname: app-3
    environment: {<<: *environment, QUORUMLOCK_ADDRESS: "app-3:7000"}
    volumes: ["data-3:/data", "ledger:/ledger"]
    ports: ["127.0.0.1:8083:8080"]
  app-4:
    <<: *replica
    hostname: app-4
    environment: {<<: *environment, QUORUMLOCK_ADDRESS: "app-4:7000"}
    volumes: ["data-4:/data", "ledger:/ledger"]
    ports: ["127.0.0.1:8084:8080"]
  app-5:
    <<: *replica
    hostname: app-5
    environment: {<<: *environment, QUORUMLOCK_ADDRESS: "app-5:7000"}
    volumes: ["data-5:/data", "ledger:/ledger"]
    ports: ["127.0.0.1:8085:8080"]

volumes: {data-1: , data-2: , data-3: , data-4: , data-5: , ledger: }
