# CONTRIBUTING.md describes the steps. The runner is not root, so the tests of engines are skipped.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  steps:
    name: ${{ matrix.steps }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        steps:
          - format scripts web-lint
          - build tests
          - build clients libraries mcp terminal web
          - brokers
    env:
      CHROMIUM: /usr/bin/google-chrome
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile default
      - run: .ci/run install ${{ matrix.steps }}

  other-systems:
    runs-on: ${{ matrix.runner }}
    # The manual calls macOS untested, so its tests hold no release back.
    continue-on-error: ${{ github.ref_type == 'tag' && startsWith(matrix.runner, 'macos') }}
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, ubuntu-24.04-arm]
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile default
      - if: runner.os == 'macOS'
        run: |
          brew install bash coreutils gnu-sed
          printf '%s\n' "$(brew --prefix)"/opt/{coreutils,gnu-sed}/libexec/gnubin >>"$GITHUB_PATH"
      - run: cargo test --locked --no-fail-fast

  advisories:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check advisories
