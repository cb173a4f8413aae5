# The first stage builds the Debian package, and the second installs only that package and its dependencies.
#
#   docker build -f docker/Dockerfile -t tarrymq .
#   docker run -p 5672:5672 -p 15672:15672 -v tarrymq-data:/var/lib/tarrymq -e TARRYMQ_DEFAULT_PASSWORD=... tarrymq
#
# docker/try_image builds and tests this image in a chroot, on machines without a container engine.
FROM debian:12 AS build
WORKDIR /src
COPY . .
RUN tools/setup package && tools/package

FROM debian:12-slim
COPY --from=build /src/build/release/tarrymq_*.deb /tmp/
COPY docker/entrypoint docker/healthcheck /usr/local/bin/
# Existing volumes belong to the id 999, so it must not change. Kubernetes' runAsNonRoot needs USER as a number.
RUN groupadd --system --gid 999 tarrymq && \
    useradd --system --uid 999 --gid 999 --home-dir /var/lib/tarrymq --shell /usr/sbin/nologin tarrymq && \
    apt-get update && apt-get install -y --no-install-recommends ca-certificates /tmp/tarrymq_*.deb && \
    rm -rf /var/lib/apt/lists/* /tmp/tarrymq_*.deb
USER 999:999
VOLUME /var/lib/tarrymq
EXPOSE 5672 5671 15672 15692 25672
# Clients reach a container from other addresses, so the default user may log in from anywhere.
# Always set TARRYMQ_DEFAULT_PASSWORD.
ENV TARRYMQ_DATA_DIR=/var/lib/tarrymq TARRYMQ_BIND=:: TARRYMQ_METRICS_PORT=15692 TARRYMQ_DEFAULT_USER_LOOPBACK_ONLY=false
# The broker is healthy if it responds, even with HTTP 401. The check ignores alarms, because a restart does not fix them.
# A node of a cluster is unhealthy while there is no leader, so do not let this check restart it.
HEALTHCHECK --interval=15s --timeout=10s --start-period=60s CMD healthcheck || exit 1
# On SIGTERM the broker closes its connections and writes everything to disk. A second SIGTERM ends it at once.
# SIGHUP reloads the certificates and the log settings, and reopens the log file.
STOPSIGNAL SIGTERM
ENTRYPOINT ["entrypoint"]
