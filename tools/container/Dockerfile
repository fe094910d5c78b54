# The image of ouzel. `tools/release --only image` makes the context and builds this file.
# The binary is static, so the image needs no distribution: it has no shell, no package manager and no libraries.
FROM scratch
LABEL org.opencontainers.image.title=ouzel org.opencontainers.image.licenses=Apache-2.0
COPY root/ /
# A new volume gets the owner and the mode of data/ouzel. 65532 is the user `nonroot` of distroless images.
COPY --chown=65532:65532 data/ /var/lib/
# Compose files for Kafka keep their data in /bitnami, /var/lib/kafka or /tmp, so the image has these too.
COPY --chown=65532:65532 bitnami/ /bitnami/
USER 65532:65532
ENV PATH=/usr/bin OUZEL_CONFIG=/etc/ouzel/ouzel.toml
VOLUME /var/lib/ouzel
EXPOSE 9092 9191 9192
HEALTHCHECK --interval=5s --timeout=10s --start-period=60s CMD ["/usr/bin/ouzel", "health"]
ENTRYPOINT ["/usr/bin/ouzel"]
CMD ["serve"]
