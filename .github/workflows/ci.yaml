# Runs the parts of .ci/run as parallel jobs on a clean Debian, and the short tests on macOS. Each night, and on
# request, it runs the full tier, and the part stress, which a release does not wait for. Two jobs use the latest
# release of Go, so that they meet the next one by themselves.
name: ci
on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: '17 3 * * *'
  workflow_dispatch:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  linux:
    name: ${{ matrix.parts }}
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        parts: [quick, tests long, race, chaos, sim, api systems, clients browser, packages, 386 arm fuzz,
          accidents windows, search, stress]
        tier: ["${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && 'full' || 'default' }}"]
        exclude:
          - {tier: default, parts: 386 arm fuzz}
          - {tier: default, parts: accidents windows}
          - {tier: default, parts: search}
          - {tier: default, parts: stress}
    env:
      DHT_TIER: ${{ matrix.tier }}
    container:
      image: golang:1.27-bookworm
      options: --privileged # tests create their own networks and disks
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # tests build the last release
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/cache@v5
        with:
          path: |
            /go/pkg/mod
            ~/.cache/go-build
            ~/.cache/staticcheck
            ~/.npm
          key: ${{ matrix.parts }}-${{ hashFiles('**/go.sum') }}-${{ github.sha }}
          restore-keys: ${{ matrix.parts }}-${{ hashFiles('**/go.sum') }}-
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/run ${{ matrix.parts }}
  stable:
    name: all tests with the latest Go
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-go@v6
        with:
          go-version: stable
      - run: go run . demo
      - run: go test -timeout 30m ./...
  macos:
    name: short tests on macOS
    runs-on: macos-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-go@v6 # it caches modules and builds
        with:
          go-version: stable
      - run: go test -short ./...
