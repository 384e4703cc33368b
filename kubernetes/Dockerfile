# One image for every member: Debian's PostgreSQL, and pgctl in a virtual environment.
#     docker build -f kubernetes/Dockerfile -t pgctl .
FROM debian:bookworm-slim AS build
RUN apt-get update && apt-get install -y --no-install-recommends python3-venv && rm -rf /var/lib/apt/lists/*
COPY . /src
RUN python3 -m venv /opt/pgctl && /opt/pgctl/bin/pip install --no-cache-dir "/src[kubernetes]"

FROM debian:bookworm-slim
# No cluster of the package's own: the agent makes the one there is. Its user, postgres, has the number that the
# StatefulSet names.
RUN mkdir -p /etc/postgresql-common/createcluster.d \
    && echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.d/pgctl.conf \
    && groupadd -g 999 postgres && useradd -u 999 -g 999 -d /var/lib/postgresql -s /bin/sh postgres \
    && apt-get update && apt-get install -y --no-install-recommends python3 postgresql \
    && rm -rf /var/lib/apt/lists/* && mkdir -p /data && chown postgres:postgres /data
COPY --from=build /opt/pgctl /opt/pgctl
ENV PATH=/opt/pgctl/bin:/usr/lib/postgresql/15/bin:$PATH
USER 999:999
VOLUME /data
EXPOSE 5432 8008
# SIGTERM shuts the agent down cleanly: the server is stopped, and another member becomes the leader.
ENTRYPOINT ["pgctl-agent"]
CMD ["/etc/pgctl/pgctl.yaml"]
