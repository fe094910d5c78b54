# The images of ouzel. `tools/release --only image --only minimal` makes the contexts and builds this file.
# All programs are static, so the images need no distribution: they have no package manager and no libraries.
FROM scratch AS minimal
LABEL org.opencontainers.image.title=ouzel org.opencontainers.image.licenses="Apache-2.0 AND MPL-2.0"
COPY root/ /
# A new volume gets the owner and the mode of its directory in this archive.
ADD data.tar /
# 65532 is the user `nonroot` of distroless images.
USER 65532:65532
ENV PATH=/usr/bin OUZEL_CONFIG=/etc/ouzel/ouzel.toml
VOLUME /var/lib/ouzel
# The schema registry's port is left out, because it is off by default and test libraries wait for every exposed port.
EXPOSE 9092 9191 9192
HEALTHCHECK --interval=5s --timeout=10s --start-period=60s CMD ["/usr/bin/ouzel", "health"]
ENTRYPOINT ["/usr/bin/ouzel"]
CMD ["serve"]

# The default image adds a shell, and the scripts that the users of Kafka's images call.
FROM minimal AS image
LABEL org.opencontainers.image.licenses="Apache-2.0 AND GPL-3.0-or-later AND GPL-2.0-only AND MIT AND MPL-2.0"
COPY programs/ /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin
ENTRYPOINT ["/usr/libexec/ouzel/entrypoint"]
CMD ["/etc/kafka/docker/run"]
