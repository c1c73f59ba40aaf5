# Runs one stage of `npm run test:nightly` for another workflow.
name: stage

on:
  workflow_call:
    inputs:
      stage:
        type: string
        required: true

permissions:
  contents: read

jobs:
  stage:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    # The tests expect Debian 12's programs. Network namespaces and mounts need the privileges.
    container:
      # The budget's figures differ even between minor versions.
      image: node:26.15.1-bookworm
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
      - run: .ci/install-tools --nightly
      - if: contains(fromJSON('["compat", "timing"]'), inputs.stage)
        uses: actions/setup-dotnet@v5
        with:
          dotnet-version: |
            8.0.x
            10.0.x
      - if: contains(fromJSON('["compat", "timing", "porcupine"]'), inputs.stage)
        uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      # Debian 12's Rust is too old for the client libraries.
      - if: contains(fromJSON('["compat", "timing"]'), inputs.stage)
        run: |
          micromamba create --yes --quiet -p /opt/rust -c conda-forge rust
          echo /opt/rust/bin >> "$GITHUB_PATH"
      - run: npm ci
      # Each stage has a machine of its own, so the searches can be longer than in one call.
      - run: npm run test:nightly -- ${{ inputs.stage }} --minutes 30
