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
  # The latest patch of the version that Cargo.toml requires.
  RUSTUP_TOOLCHAIN: "1.100.1"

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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: actions/setup-python@6d4fd22b20465ccc0f7354476588e8df7c9ca0e0 # v7.1.0
        with:
          python-version: "3.15"
      - uses: actions/setup-node@8fccf151e3ba8038c300f83b40c8fd1e94f9c5ce # v7.2.0
        with:
          node-version: "26"
          package-manager-cache: false
      - uses: actions/setup-go@d8cbb8045d7f43706b9177cceb36c1f91a6644d5 # v7.1.0
        with:
          go-version: "1.27"
          cache: false
      - name: Choose a compiler that accepts -std=c23, which the default GCC 13 does not
        if: runner.os == 'Linux'
        run: sudo update-alternatives --install /usr/bin/cc cc /usr/bin/gcc-14 100
      - uses: taiki-e/install-action@81b89d44df846439960c6ad4e5581e1a72ab5ba7 # v2.91.16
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
          brew install bash coreutils gnu-sed
          PATH="$(brew --prefix coreutils)/libexec/gnubin:$(brew --prefix gnu-sed)/libexec/gnubin:$PATH"
          # A Mac has only 127.0.0.1, and allows few open files.
          for host in 2 3; do sudo ifconfig lo0 alias "127.0.0.$host" up; done
          ulimit -Sn 10240
          # The usual folder leaves too little room for a socket's path, and is behind a link.
          TMPDIR=/private/tmp .ci/run
      - name: Pack the logs, whose names and owners an artifact may refuse
        if: failure()
        run: sudo tar -czf logs.tar.gz -C target logs
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        if: failure()
        with:
          name: logs-${{ matrix.runner }}
          path: logs.tar.gz
