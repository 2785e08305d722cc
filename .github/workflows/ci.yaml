name: CI
run-name: ${{ github.event.schedule == '17 4 * * *' && 'Search with new seeds' || '' }}

on:
  push:
    branches: [main]
  pull_request:
  # These three run `.ci/run --all` and the mutants. The caller is release.yaml, for a tag. The second schedule runs
  # `--search` instead.
  schedule:
    - cron: "17 2 * * *"
    - cron: "17 4 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event.schedule || github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    name: ${{ matrix.step }}
    strategy:
      fail-fast: false
      matrix:
        # A change runs the projects of `.ci/run` in full. All other events run each project.
        step: >-
          ${{ fromJSON((github.event_name == 'pull_request' || github.event_name == 'push' && github.ref_type != 'tag')
          && '["check","quick","long","integration","simulation","cheap"]'
          || '["check","quick","browser","ceph","chaos","integration","laws","long","processes","simulation"]') }}
    runs-on: ubuntu-latest
    timeout-minutes: 45
    # `.ci/run` needs Debian and root. Some tests make network namespaces and trace processes.
    container:
      image: node:26-bookworm
      options: --init --privileged --shm-size 4g
    env:
      FLAG: ${{ github.event.schedule == '17 4 * * *' && '--search' || (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag') && '--all' || '' }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # test/releases takes the released code from the history.
          fetch-depth: 0
      # The checks ask git for the files, and the clone belongs to another user than root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run ${{ env.FLAG }} ${{ matrix.step }}
      - if: ${{ env.FLAG == '--all' && matrix.step == 'quick' }}
        run: npm run coverage
      - if: ${{ !cancelled() && env.FLAG == '--all' && matrix.step == 'quick' }}
        uses: actions/upload-artifact@v4
        with:
          name: coverage
          path: coverage

  # One after the other, the mutants would take up to four hours. A survivor fails its job.
  mutants:
    if: ${{ github.event.schedule == '17 2 * * *' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag' }}
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6, 7, 8]
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: node:26-bookworm
      options: --init --privileged --shm-size 4g
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run mutants:${{ matrix.shard }}/${{ strategy.job-total }}

  # The quick and the long tests with what else users may have.
  compatibility:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - { name: macOS, os: macos-latest }
          - { name: newest patch of Effect, os: ubuntu-latest, effect: "4.2" }
    runs-on: ${{ matrix.os }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: "26"
      - run: npm ci
      # Each workspace pins Effect's packages. All must move together, or the tests would load two copies.
      - if: matrix.effect
        run: |
          sed -i -E 's#("(effect|@effect/[a-z-]+)": ")(${{ matrix.effect }}\.)#\1~\3#g' package.json {apps,packages}/*/package.json
          npm update effect @effect/{atom-react,platform-node,platform-node-shared,sql-pg,vitest}
          npm ls effect
          npm run check -- types
          npm run check -- effects
      - run: npm test -- --project long --bail=3
