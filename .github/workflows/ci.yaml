name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    # `.ci/run` needs Debian and root. Some tests make network namespaces and trace processes.
    container:
      image: node:24-bookworm
      options: --init --privileged --shm-size 4g
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # The checks ask git for the files, and the clone belongs to another user than root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
