# Pushing a tag such as v0.3.0 tests the commit, builds the packages on each platform and publishes
# them as a GitHub release. See "Cutting a release" in CONTRIBUTING.md.
name: release

on:
  push:
    tags: ["v[0-9]+.*"]

permissions: {}

concurrency:
  group: release-${{ github.ref }}
  cancel-in-progress: false

env:
  # The version that Cargo.toml names as the oldest. No cache is used, so nothing else gets in.
  RUSTUP_TOOLCHAIN: "1.94.0"
  CARGO_TERM_COLOR: never

defaults:
  run:
    shell: bash

jobs:
  test:
    name: All tests and checks
    runs-on: ubuntu-24.04
    timeout-minutes: 160
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - name: Check that the tag is the program's version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - name: Test as root, which the NAT lab needs
        run: sudo --preserve-env env "PATH=$PATH" .ci/run --all

  package:
    name: Packages for ${{ matrix.target }}
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, target: x86_64-unknown-linux-musl }
          - { runner: ubuntu-24.04-arm, target: aarch64-unknown-linux-musl }
          - { runner: macos-15-intel, target: x86_64-apple-darwin }
          - { runner: macos-15, target: aarch64-apple-darwin }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - name: Package for Linux
        if: runner.os == 'Linux'
        run: |
          sudo apt-get update
          sudo apt-get install --yes musl-tools python3-venv
          cargo xtask package tar deb wheel
      - name: Package for macOS
        if: runner.os == 'macOS'
        env:
          # The wheel's tag promises this version.
          MACOSX_DEPLOYMENT_TARGET: "11.0"
        run: |
          cargo build --locked --profile dist --package homing
          # Only GNU's tools write the same archive twice.
          brew install coreutils gnu-tar
          PATH="$(brew --prefix coreutils)/libexec/gnubin:$(brew --prefix gnu-tar)/libexec/gnubin:$PATH"
          cargo xtask package --binary target/dist/homing
      - name: Install the wheel, and run two agents and a relay
        run: |
          python3 -m venv "$RUNNER_TEMP/venv"
          "$RUNNER_TEMP/venv/bin/pip" install --no-index --no-deps target/packages/*.whl
          "$RUNNER_TEMP/venv/bin/homing" demo
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: packages-${{ matrix.target }}
          path: target/packages/homing*
          if-no-files-found: error

  image:
    name: Image for both architectures
    needs: package
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with:
          pattern: packages-*-linux-musl
          merge-multiple: true
          path: target/linux
      - name: Build it from the packaged programs
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
          sudo apt-get update
          sudo apt-get install --yes musl-tools qemu-user
          for archive in target/linux/*.tar.gz; do tar -xzf "$archive" -C target/linux; done
          cargo xtask package image \
            --binary target/linux/*-x86_64-*/homing --binary target/linux/*-aarch64-*/homing
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: packages-image
          path: target/packages/homing-*-image.tar*
          if-no-files-found: error

  publish:
    name: Publish
    needs: [test, package, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write # creates the release
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with:
          pattern: packages-*
          merge-multiple: true
          path: target/release-files
      - name: Add the checksums, the install script and the formula, and publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          repository=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY
          packaging/release/assemble.sh target/release-files "${GITHUB_REF_NAME#v}" \
            "$repository/releases/download/$GITHUB_REF_NAME" "$repository"
          [[ $GITHUB_REF_NAME == *-* ]] && is_early=true || is_early=false
          gh release create "$GITHUB_REF_NAME" target/release-files/* --verify-tag --prerelease="$is_early" \
            --title "Homing ${GITHUB_REF_NAME#v}" --notes "See $repository/blob/$GITHUB_REF_NAME/CHANGELOG.md"
