# Checks each change. The scripts install their own tools.
name: change

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: change-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    uses: ./.github/workflows/script.yml
    with:
      name: change
      command: .ci/run
      minutes: 90
