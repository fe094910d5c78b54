# Builds, checks, attests and publishes the release of a tag. A run by hand only builds and checks.
# docs/reference/releases.md lists the settings that the repository needs.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  names:
    runs-on: ubuntu-24.04
    outputs:
      registry: ${{ steps.names.outputs.registry }}
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - name: The tag is the version of Cargo.toml
        if: github.event_name == 'push'
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - id: names
        run: echo "registry=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}" >>"$GITHUB_OUTPUT"

  tests:
    needs: names
    uses: ./.github/workflows/script.yml
    with:
      name: tests
      command: .ci/run
      minutes: 120

  prerelease:
    needs: names
    uses: ./.github/workflows/script.yml
    with:
      name: prerelease
      command: ci/prerelease
      minutes: 180

  files:
    needs: names
    uses: ./.github/workflows/script.yml
    with:
      name: release
      # Without --arch, a missing toolchain would only leave its architecture out.
      command: tools/release --check --arch x86_64 --arch aarch64 --repository ${{ needs.names.outputs.registry }}/ouzel
      minutes: 180

  attest:
    if: github.event_name == 'push'
    needs: [tests, prerelease, files]
    runs-on: ubuntu-24.04
    permissions: { contents: read, id-token: write, attestations: write }
    steps:
      - uses: actions/download-artifact@v5
        with: { name: release }
      - run: cd packages && sha256sum --check SHA256SUMS
      - uses: actions/attest-build-provenance@v3
        with: { subject-checksums: packages/SHA256SUMS }

  # Each destination has a job, so that a failed upload can be repeated alone.
  registry:
    needs: [names, attest]
    runs-on: ubuntu-24.04
    permissions: { contents: read, packages: write, id-token: write, attestations: write }
    env:
      REGISTRY: ${{ needs.names.outputs.registry }}
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - uses: actions/download-artifact@v5
        with: { name: release }
      - env:
          TOKEN: ${{ github.token }}
        run: |
          buildah login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          tools/packaging/push packages "${GITHUB_REF_NAME#v}" "$REGISTRY" >digests
      - uses: actions/attest-build-provenance@v3
        with: { subject-checksums: digests }

  downloads:
    needs: registry
    runs-on: ubuntu-24.04
    permissions: { contents: write }
    steps:
      - uses: actions/download-artifact@v5
        with: { name: release }
      - env:
          GH_TOKEN: ${{ github.token }}
        run: >-
          gh release create "$GITHUB_REF_NAME" packages/* --repo "$GITHUB_REPOSITORY" --verify-tag
          --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."

  wheels:
    needs: attest
    runs-on: ubuntu-24.04
    environment: pypi
    permissions: { id-token: write }
    steps:
      - uses: actions/download-artifact@v5
        with: { name: release }
      - run: mkdir dist && mv packages/*.whl dist
      - uses: pypa/gh-action-pypi-publish@release/v1
        with: { skip-existing: true }

  crates:
    needs: attest
    runs-on: ubuntu-24.04
    environment: crates
    strategy:
      # The client depends on the protocol.
      max-parallel: 1
      matrix:
        crate: [ouzel-protocol, ouzel-client]
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      # cargo cannot upload a packed crate, so it packs the commit again. No build script runs beside the token.
      - env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
        run: |
          source ci/prepare
          prepare_toolchain
          cargo publish --locked --no-verify --package ${{ matrix.crate }}

  site:
    needs: attest
    runs-on: ubuntu-24.04
    environment: github-pages
    permissions: { pages: write, id-token: write }
    steps:
      - uses: actions/download-artifact@v5
        with: { name: release }
      - run: mkdir _site && tar -xf packages/*-site.tar.gz -C _site --strip-components 1
      - uses: actions/upload-pages-artifact@v4
      - uses: actions/deploy-pages@v4
