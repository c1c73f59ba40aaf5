# Builds the files of a release, and attaches them to the run. It publishes nothing.
name: release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  stages:
    strategy:
      fail-fast: false
      matrix:
        # The fixed stages of `npm run test:nightly`. Run the searches before you push the tag.
        stage: [tests, slow, compat, budget, fixed-sim, mutants]
    uses: ./.github/workflows/stage.yml
    with:
      stage: ${{ matrix.stage }}

  build:
    needs: stages
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - name: Check that the tag names the version in package.json
        run: test "$GITHUB_REF_NAME" = "v$(node -p 'require("./package.json").version')"
      - run: npm ci
      - run: npm pack
      - run: npm run pack:client
      - name: Build the Linux archives with the newest official Node.js 26
        shell: bash
        run: |
          from=https://nodejs.org/dist/latest-v26.x
          cd "$RUNNER_TEMP"
          curl -fsSLO "$from/SHASUMS256.txt"
          for architecture in x64 arm64; do
            file=$(grep -o "node-v.*-linux-$architecture.tar.xz$" SHASUMS256.txt)
            curl -fsSLO "$from/$file"
            sha256sum --check --ignore-missing SHASUMS256.txt
            (cd "$GITHUB_WORKSPACE" && npm run package -- --node "$RUNNER_TEMP/$file")
          done
      - run: tar -xzf fencepost-*-x64.tar.gz -C "$RUNNER_TEMP" && "$RUNNER_TEMP/fencepost-${GITHUB_REF_NAME#v}-linux-x64/bin/fencepost" demo
      - run: docker build -t "fencepost:${GITHUB_REF_NAME#v}" -f deploy/Dockerfile .
      - run: docker run --rm "fencepost:${GITHUB_REF_NAME#v}" --version
      - run: docker run --rm --workdir /opt/fencepost --entrypoint node "fencepost:${GITHUB_REF_NAME#v}" -e "require('level')"
      - run: docker save -o "fencepost-image-${GITHUB_REF_NAME#v}.tar" "fencepost:${GITHUB_REF_NAME#v}"
      - uses: actions/upload-artifact@v6
        with:
          name: fencepost-${{ github.ref_name }}
          path: |
            fencepost-*.tgz
            fencepost-*.tar.gz
            SHA256SUMS
            fencepost-image-*.tar
          if-no-files-found: error
