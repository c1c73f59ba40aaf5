# Builds the files of a release, and attaches them to the run. It publishes nothing.
name: release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  nightly:
    uses: ./.github/workflows/nightly.yml

  build:
    needs: nightly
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
      - run: docker build -t "fencepost:${GITHUB_REF_NAME#v}" -f deploy/Dockerfile .
      - run: docker run --rm "fencepost:${GITHUB_REF_NAME#v}" --version
      - run: docker save -o "fencepost-image-${GITHUB_REF_NAME#v}.tar" "fencepost:${GITHUB_REF_NAME#v}"
      - uses: actions/upload-artifact@v6
        with:
          name: fencepost-${{ github.ref_name }}
          path: |
            fencepost-*.tgz
            fencepost-image-*.tar
          if-no-files-found: error
