# Builds the image of one role. It compiles only what that role needs, into a cache that all images
# share.
#
#   docker build --file docker/Dockerfile --build-arg ROLE=overlay-worker .
#
# An image contains only one static binary. It runs as user 65532, with a read-only root and without
# capabilities. Roles store data in a volume at /data. With RUN_BASE=tools an image also contains a
# shell and the usual tools, for roles that run commands.
ARG BUILD_BASE=rust:1.95-slim-bookworm
ARG RUN_BASE=scratch
ARG ROLE=named-by-build-arg-ROLE
# The roles to compile together with it. scripts/images names several, which keeps all cores busy.
ARG ROLES=${ROLE}
# The systems that the console can show, such as raft-chord; by default, all. If another role gets
# this argument, the console is compiled in the same pass: see docker/compile.
ARG SYSTEMS=""
# The stage or image that has /roles, /libraries and /data. scripts/e2e names an image with the
# programs of `cargo test`, so that it compiles nothing again.
ARG PROGRAMS=compile

FROM ${BUILD_BASE} AS compile
# Static binaries need no libraries.
RUN mkdir /data /libraries
COPY . /source
ARG ROLES
ARG SYSTEMS
# The caches keep compiled crates between builds.
RUN --mount=type=cache,id=ensemble-registry,target=/usr/local/cargo/registry \
    --mount=type=cache,id=ensemble-build,target=/build,sharing=locked \
    /source/docker/compile /source /build /roles "$ROLES" "$SYSTEMS"

FROM ${PROGRAMS} AS programs

FROM ${BUILD_BASE} AS busybox
# Debian keeps only the newest version.
# hadolint ignore=DL3008
RUN apt-get -qq -o Acquire::Retries=5 -o APT::Update::Error-Mode=any update \
    && apt-get -qq -o Acquire::Retries=5 install --yes --no-install-recommends busybox-static \
    && mkdir -p /tools/bin && cp /bin/busybox /tools/bin/ \
    && for tool in $(busybox --list); do \
         [ "$tool" = busybox ] || ln -s busybox "/tools/bin/$tool"; done

FROM scratch AS tools
COPY --from=busybox /tools /

FROM ${RUN_BASE}
# Empty directories. A new volume at such a path gets its owner.
COPY --from=programs --chown=65532:65532 /data /data
COPY --from=programs --chown=65532:65532 /data /secrets
COPY --from=programs --chown=65532:65532 /data /worker-secrets
COPY --from=programs /libraries /
# Declared late, so that all roles share the layers above.
ARG ROLE
COPY --from=programs /roles/${ROLE} /role
USER 65532:65532
# A container has no other users, and many Kubernetes volumes are writable by everyone.
ENV ENSEMBLE_CHECK_PATHS=off ENSEMBLE_IN_CONTAINER=on
ENTRYPOINT ["/role"]
ARG VERSION=unreleased
ARG REVISION=unknown
ARG CREATED=1970-01-01T00:00:00Z
ARG SOURCE=unknown
LABEL org.opencontainers.image.title="${ROLE}" \
      org.opencontainers.image.description="The role ${ROLE} of Ensemble: the classic distributed systems as real services" \
      org.opencontainers.image.source="${SOURCE}" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}" \
      org.opencontainers.image.created="${CREATED}" \
      org.opencontainers.image.licenses="Apache-2.0"
