# The image of packaging/build, from the sources:
#
#   docker build -f docker/Dockerfile -t tailwater .
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    cargo build --profile dist --locked -p tailwater --features kafka,nats && \
    packaging/image-root target/dist/tailwater /image

FROM scratch
COPY --from=build /image /
# Any other user works too.
USER 65532:65532
ENV PATH=/usr/bin HOME=/home/nonroot
WORKDIR /home/nonroot
# Data folder: the write-ahead log and the blocks.
VOLUME /var/lib/tailwater
EXPOSE 3100
ENTRYPOINT ["/usr/bin/tailwater"]
# In a container the server must listen on all addresses. The published port determines which
# clients reach it.
CMD ["serve", "--http-listen", "0.0.0.0:3100", "--data-dir", "/var/lib/tailwater"]
