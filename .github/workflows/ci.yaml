# What must hold before a change lands: .ci/run, on a clean Debian.
name: ci
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      image: golang:1.26-bookworm
      options: --privileged # tests make networks and a disk of their own
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # tests build the last release
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/run
      - run: .ci/run packages
