# Runs the slow checks, and those whose result can change without a commit.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    uses: ./.github/workflows/script.yml
    with:
      name: full
      command: ci/full
      minutes: 240
  seeds:
    uses: ./.github/workflows/script.yml
    with:
      name: seeds
      command: ci/soak --only sim --only crash --only compaction --only power-cut --only nemesis
      minutes: 240
  advisories:
    uses: ./.github/workflows/script.yml
    with:
      name: advisories
      command: ci/lint --advisories
      minutes: 15
