# One image for every member: PostgreSQL, pgBackRest, and pgctl in a virtual environment.
#     docker build -f kubernetes/Dockerfile -t pgctl .
#     docker build -f kubernetes/Dockerfile -t pgctl --build-arg DEBIAN=trixie --build-arg POSTGRESQL=17 .
ARG DEBIAN=bookworm

FROM debian:$DEBIAN-slim AS build
RUN apt-get update && apt-get install -y --no-install-recommends python3-venv && rm -rf /var/lib/apt/lists/* \
    && python3 -m venv /opt/pgctl
COPY . /src
RUN /opt/pgctl/bin/pip install --no-cache-dir "/src[kubernetes]"

FROM debian:$DEBIAN-slim
# The major version. One that this Debian lacks comes from the PostgreSQL project's own repository.
ARG POSTGRESQL=15
# No cluster of the package's own: the agent makes the one there is. Its user, postgres, has the number that the
# StatefulSet names. The package's self-signed key would be the same in every copy of the image.
RUN mkdir -p /etc/postgresql-common/createcluster.d \
    && echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.d/pgctl.conf \
    && groupadd -g 999 postgres && useradd -u 999 -g 999 -d /var/lib/postgresql -s /bin/sh postgres \
    && apt-get update && apt-get install -y --no-install-recommends ca-certificates python3 postgresql-common \
    && if ! apt-cache pkgnames postgresql- | grep -qx "postgresql-$POSTGRESQL"; then \
        /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y; fi \
    && apt-get install -y --no-install-recommends "postgresql-$POSTGRESQL" pgbackrest \
    && rm -rf /var/lib/apt/lists/* /etc/ssl/private/ssl-cert-snakeoil.key && mkdir -p /data && chown postgres:postgres /data
COPY --from=build /opt/pgctl /opt/pgctl
ENV PATH=/opt/pgctl/bin:/usr/lib/postgresql/$POSTGRESQL/bin:$PATH
USER 999:999
VOLUME /data
EXPOSE 5432 8008
# SIGTERM shuts the agent down cleanly: the server is stopped, and another member becomes the leader.
ENTRYPOINT ["pgctl-agent"]
CMD ["/etc/pgctl/pgctl.yaml"]
