name: nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  stage:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        # test/release/levels.commit.test.ts compares this list with the stages of `npm run test:nightly`.
        stage:
          - tests
          - node
          - slow
          - compat
          - budget
          - fixed-sim
          - mutants
          - seeds
          - timing
          - chaos
          - porcupine
          - operator
          - soak
          - sim
          - fuzz
    # The tests expect Debian 12's programs. Network namespaces and mounts need the privileges.
    container:
      image: node:26-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      # The checkout belongs to another user than the container's.
      - run: git config --global --add safe.directory '*'
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: .ci/install-tools --nightly
      - if: contains(fromJSON('["compat", "timing"]'), matrix.stage)
        uses: actions/setup-dotnet@v5
        with:
          dotnet-version: 8.0.x
      - if: contains(fromJSON('["compat", "timing", "porcupine"]'), matrix.stage)
        uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      # Debian 12's Rust is too old for the client libraries.
      - if: contains(fromJSON('["compat", "timing"]'), matrix.stage)
        run: |
          micromamba create --yes --quiet -p /opt/rust -c conda-forge rust
          echo /opt/rust/bin >> "$GITHUB_PATH"
      - run: npm ci
      # Each stage has a machine of its own, so the searches can be longer than in one call.
      - run: npm run test:nightly -- ${{ matrix.stage }} --minutes 30
