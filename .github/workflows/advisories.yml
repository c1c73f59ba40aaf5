# Fails if a package that the program runs has a known vulnerability. See SECURITY.md.
name: advisories

on:
  push:
    branches: [main]
    paths: [package-lock.json]
  pull_request:
    paths: [package-lock.json]
  schedule:
    - cron: '23 5 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: npm audit --omit=dev --package-lock-only
