# A small image without a shell. Its user, working directory, paths, links and ports are the same as
# in etcd's official image, so the same command lines and volumes work.
# It builds for x86-64 and arm64.

FROM golang:1.27-trixie AS go
FROM mambaorg/micromamba:2 AS micromamba

# The same build as for the archive and the package. Go compiles the load generator for the profile.
# Debian 12, because a binary that is linked with a newer glibc doesn't start on RHEL 9.
FROM rust:1.100-bookworm AS build
COPY --from=go /usr/local/go /usr/local/go
ENV PATH=/opt/toolchain/bin:$PATH:/usr/local/go/bin
RUN apt-get update \
    && apt-get install -y --no-install-recommends clang-22 libclang-22-dev \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY .python-version .
COPY scripts/toolchain.sh scripts/
RUN --mount=from=micromamba,source=/bin/micromamba,target=/usr/local/bin/micromamba scripts/toolchain.sh /opt/toolchain
COPY . .
# Without this argument, the commit comes from .git or from the source archive.
ARG STERNPOST_GIT_SHA
ARG PGO=1
RUN --mount=type=cache,target=/libraries,sharing=locked STERNPOST_LIBRARIES=/libraries make dist

# `make image ARCHIVE=...` replaces this stage, so that the one above is skipped.
FROM scratch AS archive
COPY --from=build /src/sternpost-*.tar.gz /

# The files of the image, including links and empty data directories.
FROM --platform=$BUILDPLATFORM golang:1.27-trixie AS files
WORKDIR /src
COPY conformance/reference .
# The original etcdctl, for backups and probes that run it inside the container.
ARG TARGETARCH
COPY scripts/etcdctl.sh /
RUN GOARCH=$TARGETARCH /etcdctl.sh /image/usr/local
COPY --from=archive /sternpost-*.tar.gz /archive/
RUN tar -xzf /archive/*.tar.gz -C /image/usr/local --strip-components=1 \
        --wildcards '*/bin' '*/copyright' '*/THIRD-PARTY-NOTICES' \
    && install -d -m 0775 /image/var/lib/etcd /image/var/etcd

FROM gcr.io/distroless/cc-debian13
# `nonroot` (65532) writes to the data directories as their owner, and root without capabilities
# through their group. Other users can enter them, to reach a volume below.
COPY --from=files --chown=nonroot:root /image/var /var
COPY --from=files /image/usr/local /usr/local
ENV PATH=/usr/local/bin:/usr/bin:/bin
EXPOSE 2379 2380
USER 0
WORKDIR /var/lib/etcd
CMD ["/usr/local/bin/etcd"]
