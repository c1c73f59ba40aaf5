name: commit

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: commit-${{ github.head_ref || github.sha }}
  cancel-in-progress: true

jobs:
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        # The supported version, and the newest.
        # The budget's figures differ even between minor versions.
        node: [26.15.1, current]
    # The tests expect Debian 12's programs. Network namespaces and mounts need the privileges.
    container:
      image: node:${{ matrix.node }}-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # Some test files check that the history has the earlier releases.
          fetch-depth: 0
          persist-credentials: false
      # The checkout belongs to another user than the container's.
      - run: git config --global --add safe.directory '*'
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # Debian 12's Python, Java and Maven are too old for the packages in `clients`.
      - run: |
          micromamba create --yes --quiet -p /opt/python -c conda-forge python=3.15 pip
          ln -s /opt/python/bin/python3 /usr/local/bin/python3
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: stCarolas/setup-maven@v5
        with:
          maven-version: 3.10.3
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - run: .ci/run
        env:
          # The budget has figures only for the versions that we have measured.
          TEST_EXCLUDE: ${{ matrix.node == 'current' && 'budget' || '' }}

  macos:
    runs-on: macos-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: npm ci
      - run: npm test
