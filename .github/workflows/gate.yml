# Runs the gate on Linux and on a Mac, for each pull request, each push to main and as part of a release.
name: gate

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
  workflow_dispatch:

permissions: {}

concurrency:
  group: gate-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  # The version that Cargo.toml names as the oldest.
  RUSTUP_TOOLCHAIN: "1.94.0"

defaults:
  run:
    shell: bash

jobs:
  gate:
    name: Gate on ${{ matrix.runner }}
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 75
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: taiki-e/install-action@ba47c86ac325773530516bb756137ac718732518 # v2.86.5
        with:
          tool: cargo-deny@0.19.0
          fallback: none
      - name: Test as root, because Ubuntu restricts user namespaces
        if: runner.os == 'Linux'
        run: sudo --preserve-env env "PATH=$PATH" .ci/run
      - name: Test on a Mac
        if: runner.os == 'macOS'
        run: |
          # The scripts and the guides' commands are written for these.
          brew install bash coreutils gnu-sed go
          PATH="$(brew --prefix coreutils)/libexec/gnubin:$(brew --prefix gnu-sed)/libexec/gnubin:$PATH"
          # A Mac has only 127.0.0.1, and allows few open files.
          for host in 2 3; do sudo ifconfig lo0 alias "127.0.0.$host" up; done
          ulimit -Sn 10240
          # The usual folder leaves too little room for a socket's path, and is behind a link.
          TMPDIR=/private/tmp .ci/run
      - name: Pack the logs, whose names and owners an artifact may refuse
        if: failure()
        run: sudo tar -czf logs.tar.gz -C target logs
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        if: failure()
        with:
          name: logs-${{ matrix.runner }}
          path: logs.tar.gz
