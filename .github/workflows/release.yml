# A tag such as v0.5.0 publishes the files of all targets. CONTRIBUTING.md has the steps before it.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - name: The tag is the version of the crates
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml

  ci:
    needs: version
    uses: ./.github/workflows/ci.yml

  compile:
    needs: version
    runs-on: ${{ endsWith(matrix.target, 'darwin') && 'macos-15' || 'ubuntu-24.04' }}
    timeout-minutes: 120
    strategy:
      matrix:
        target:
          - x86_64-unknown-linux-gnu
          - x86_64-unknown-linux-musl
          - aarch64-unknown-linux-musl
          - aarch64-apple-darwin
    env:
      TRIPLE: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target "$TRIPLE"
      - if: runner.os == 'Linux'
        run: |
          python3 -m venv "$RUNNER_TEMP/zig"
          "$RUNNER_TEMP/zig/bin/pip" install cargo-zigbuild==0.25.1 ziglang==0.17.1
          echo "$RUNNER_TEMP/zig/bin" >>"$GITHUB_PATH"
      - run: packaging/compile "$TRIPLE"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.target }}
          path: target/${{ matrix.target }}/dist/tailwater
          if-no-files-found: error

  pack:
    needs: compile
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          path: binaries
      - run: |
          host=binaries/x86_64-unknown-linux-gnu/tailwater
          chmod +x "$host"
          for binary in binaries/*/tailwater; do
            triple=$(basename "$(dirname "$binary")")
            packaging/build --target "$triple" --binary "$binary" --host-binary "$host" --out packages
          done
          packaging/build --target x86_64-unknown-linux-gnu --binary "$host" --host-binary "$host" --out packages chart
      - run: sudo packaging/check --packages packages contents
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: packages

  publish:
    needs: [ci, pack]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
      IS_PRERELEASE: ${{ contains(github.ref_name, '-') }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: packages
      - run: >-
          gh release create "$GITHUB_REF_NAME" packages/* --verify-tag --prerelease="$IS_PRERELEASE"
          --notes "See the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."

  pypi:
    if: vars.PUBLISH_TO_PYPI == 'true'
    needs: publish
    runs-on: ubuntu-24.04
    environment: pypi
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: packages
      - run: |
          python3 -m pip wheel --no-deps --wheel-dir dist ./clients/python ./clients/python/logfleet
          cp packages/*.whl dist
      - uses: pypa/gh-action-pypi-publish@release/v1
