# Runs one script of the repository for the other workflows, and keeps its logs and packages.
name: script

on:
  workflow_call:
    inputs:
      name: { type: string, required: true }
      command: { type: string, required: true }
      minutes: { type: number, required: true }

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.minutes }}
    # Power cuts and the nemesis need root and devices. The package is installed only where no systemd runs.
    container:
      image: gcc:16
      options: --privileged --init --volume /dev:/dev
    env:
      HOME: /root
      XDG_CACHE_HOME: /var/cache
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The upgrade tests build the previous release from its commit.
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: actions/cache@v4
        with:
          path: /var/cache/ouzel-ci
          key: ${{ inputs.name }}-${{ hashFiles('rust-toolchain.toml', 'Cargo.*', 'ci/harness/install.py') }}
      - run: git config --global safe.directory "$GITHUB_WORKSPACE"
      # Direct I/O needs the file system of the host, and not the overlay of the container.
      - run: TMPDIR=$RUNNER_TEMP ${{ inputs.command }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: ${{ inputs.name }}
          path: |
            target/ci
            target/packages
          if-no-files-found: ignore
