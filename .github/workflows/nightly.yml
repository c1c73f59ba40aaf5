name: nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  stages:
    strategy:
      fail-fast: false
      matrix:
        # test/nightly/levels.commit.test.ts compares this list with the stages of `npm run test:nightly`.
        stage:
          - tests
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
    uses: ./.github/workflows/stage.yml
    with:
      stage: ${{ matrix.stage }}
