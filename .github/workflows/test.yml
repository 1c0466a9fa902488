name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        steps:
          - fmt workflows vet api staticcheck sim
          - tests
          - race
          - search
          - compat chaos upgrade
          - manual alerts console sdk
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the released commits are built from the history
          persist-credentials: false
      - uses: ./.github/actions/setup
      # Root creates namespaces and installs packages. The script runs the tests of the README as the user nobody.
      - run: sudo env "PATH=$PATH" CI=true CHROMIUM=/usr/bin/google-chrome .ci/run install ${{ matrix.steps }}
