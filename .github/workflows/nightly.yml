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
        # test/release/levels.test.ts compares this list with the stages of `npm run test:nightly`.
        stage:
          - tests
          - fixed-sim
          - slow
          - mutants
          - faults
          - clients
          - node
          - seeds
          - timing
          - sim
          - fuzz
          - chaos
          - porcupine
          - operator
          - compat
          - newest-node
    # The tests expect Debian 12's programs. Network namespaces and mounts need the privileges.
    container:
      image: node:20-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      # The checkout belongs to another user than the container's.
      - run: git config --global --add safe.directory '*'
      - run: .ci/install-tools python3-redis
      - if: matrix.stage == 'slow'
        run: .ci/install-tools postgresql mariadb-server
      - if: contains(fromJSON('["clients", "compat", "timing"]'), matrix.stage)
        run: >-
          .ci/install-tools default-jdk-headless maven python3-venv ruby-redis php-cli php-redis
          php-predis php-symfony-lock php-symfony-semaphore php-illuminate-cache php-illuminate-redis
          php-laravel-framework php-symfony-framework-bundle php-symfony-yaml php-symfony-messenger
          php-symfony-redis-messenger ruby-railties ruby-activejob ruby-sidekiq
      - if: contains(fromJSON('["clients", "compat", "timing"]'), matrix.stage)
        uses: actions/setup-dotnet@v5
        with:
          dotnet-version: 8.0.x
      - if: contains(fromJSON('["clients", "compat", "timing", "faults", "porcupine"]'), matrix.stage)
        uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - if: endsWith(matrix.stage, 'node')
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: npm ci
      - run: npm run test:nightly -- ${{ matrix.stage }}
