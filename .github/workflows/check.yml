# Checks each change with the gate, and with an upgrade from the last release. Both commands also run in any clone.
name: Check

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: check-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true

jobs:
  check:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: gate
            command: .ci/run # make check, make test and make test-system
          - name: upgrade
            command: make test-upgrade
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # Old releases are built from their commits, and a repository rule reads the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: |
            ~/.cache/muster
            ~/.cargo/registry
          key: ${{ matrix.name }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'Makefile') }}
          restore-keys: ${{ matrix.name }}-
      - run: ${{ matrix.command }}
