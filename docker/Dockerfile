# The first stage makes the same files as the image of a release, for this machine's architecture. packaging/image.py
# chooses them, and reads the settings of a release's image from the second stage.
#
#   docker build -f docker/Dockerfile -t tarrymq .
#   docker run -p 5672:5672 -p 15672:15672 -v tarrymq-data:/var/lib/tarrymq -e TARRYMQ_DEFAULT_PASSWORD=... tarrymq
FROM debian:12 AS build
COPY --from=mambaorg/micromamba:2 /bin/micromamba /usr/local/bin/
WORKDIR /src
COPY . .
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates && .ci/toolchains cmake python
# Debian removes a package from its archive when a newer version replaces it, so the pins are renewed.
RUN tools/setup static && tools/release pin && tools/release root

FROM scratch
COPY --from=build /src/build/static/root /
# Existing volumes belong to the id 999, so it must not change. Kubernetes' runAsNonRoot needs USER as a number.
USER 999:999
# /var/lib/rabbitmq is not listed, so that the entry point can tell whether somebody has mounted a volume there.
VOLUME /var/lib/tarrymq /var/lib/tarrymq-backups
EXPOSE 5672 5671 15672 15692 25672
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
# Clients reach a container from other addresses, so the default user may log in from anywhere once
# TARRYMQ_DEFAULT_PASSWORD or TARRYMQ_DEFAULT_PASSWORD_FILE gives a password.
ENV TARRYMQ_DATA_DIR=/var/lib/tarrymq TARRYMQ_BIND=:: TARRYMQ_METRICS_PORT=15692 TARRYMQ_DEFAULT_USER_LOOPBACK_ONLY=false
# The broker is healthy if it responds, even with HTTP 401. The check ignores alarms, because a restart does not fix them.
# A node of a cluster is unhealthy while there is no leader, so do not let this check restart it.
HEALTHCHECK --interval=15s --timeout=10s --start-period=60s CMD healthcheck || exit 1
# On SIGTERM the broker closes its connections and writes everything to disk. A second SIGTERM ends it at once.
# SIGHUP reloads the certificates and the log settings, and reopens the log file.
STOPSIGNAL SIGTERM
ENTRYPOINT ["entrypoint"]
