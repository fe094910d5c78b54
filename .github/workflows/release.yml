# Builds and checks the files of a release. It publishes nothing.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  files:
    uses: ./.github/workflows/script.yml
    with:
      name: release
      command: tools/release --check
      minutes: 180
