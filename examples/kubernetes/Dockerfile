# Build from the root of the repository. In your own, name your main package in place of ./examples/kubernetes.
#
#   docker build -f examples/kubernetes/Dockerfile -t registry.example/app:1 .
FROM golang:1.27 AS build
WORKDIR /src
COPY . .
# The final image has no time zone files. timetzdata embeds them, for schedules with CRON_TZ.
RUN CGO_ENABLED=0 go build -trimpath -tags timetzdata -o /app ./examples/kubernetes

FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /app /app
# With a numeric user, Kubernetes can verify runAsNonRoot.
USER 10001:10001
ENTRYPOINT ["/app"]
