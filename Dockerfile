# A static binary and nothing else: no shell, no libc, not root.
#
#   docker build -t attune --build-arg VERSION=$(git describe --tags --always) .
#
# For Kubernetes add --build-arg OPERATOR=yes, which takes some minutes more.
FROM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG VERSION=dev
ARG OPERATOR=no
RUN make build $([ "$OPERATOR" = no ] || echo operator) VERSION=$VERSION && mkdir data

FROM scratch
COPY --from=build /src/bin/ /
# A new volume on /data gets its owner from here.
COPY --from=build --chown=65532:65532 /src/data /data
# For a trace-endpoint with https.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
USER 65532:65532
EXPOSE 8000 9090 7400 7946 7946/udp
# A container that exits is mostly started again, and would undo attune leave.
ENV ATTUNE_LISTEN=0.0.0.0:8000 ATTUNE_ADMIN=0.0.0.0:9090 ATTUNE_AFTER_LEAVE=wait TMPDIR=/data PATH=/usr/local/bin:/usr/bin:/bin:/
# Unhealthy says that clients should not come: no quorum, say. Nothing gets better
# by a restart then, so do not let an orchestrator restart it for that.
HEALTHCHECK --interval=3s --timeout=2s --retries=3 CMD ["/attune", "ready"]
ENTRYPOINT ["/attune"]
CMD ["serve"]
