# One service with any number of identical containers, on one machine:
#
#   cd examples/service
#   [ -e .env ] || for name in QUORUMLOCK_SECRET OPERATOR_TOKEN; do echo "$name=$(openssl rand -base64 32)"; done >.env
#   export COMPOSE_FILE=compose.scaled.yaml
#   docker compose up --build --detach
#   curl --retry 20 --retry-all-errors -X POST "http://$(docker compose port app 8080)/invoices/4711/pay"
#   docker compose up --detach --scale app=5
#
# Compose has no rolling update. It replaces containers without waiting for them, so a new image can cost all locks.
name: quorumlock-instances

services:
  app: # the name resolves to all of its containers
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
    deploy: {replicas: 3}
    restart: unless-stopped
    stop_grace_period: 30s # app.Serve may take about 25
    environment:
      QUORUMLOCK_DISCOVER: app:7000
      QUORUMLOCK_SECRET: ${QUORUMLOCK_SECRET:?put a secret from openssl rand -base64 32 into examples/service/.env}
      OPERATOR_TOKEN: ${OPERATOR_TOKEN:-} # for the dashboard and its actions
      HTTP: ":8080"
      LEDGER: /ledger/ledger.db
    volumes:
      - ledger:/ledger
      - /tmp # for the Raft log. Use no named volume, which the containers would share
    ports: ["127.0.0.1::8080"] # a free port for each container

volumes: {ledger: }
