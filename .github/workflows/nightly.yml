name: nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  nightly:
    strategy:
      fail-fast: false
      matrix:
        part:
          - simulator
          - search
          - aging
          - mutation
          - race
          - fuzz
          - grpc
          - faults
          - networks
          - resources
          - etcd
          - programs
          - installation
          - console
          - platforms
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the released commits are built from the history
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: sudo env "PATH=$PATH" CI=true CHROMIUM=/usr/bin/google-chrome .ci/run install
      - run: sudo env "PATH=$PATH" CI=true CHROMIUM=/usr/bin/google-chrome make nightly PARTS=${{ matrix.part }}
      - if: failure() && matrix.part == 'search'
        run: sudo tar -c -z "$(dirname "$(mktemp -u)")"/concord-search-* | cat >scenarios.tar.gz
      - if: failure() && matrix.part == 'search'
        uses: actions/upload-artifact@v4
        with:
          name: scenarios
          path: scenarios.tar.gz
