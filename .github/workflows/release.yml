# Pushing a tag such as v0.6.0 tests the commit, builds the packages on each platform and publishes
# them as a GitHub release. Started by hand, it does all but publish, and leaves the files in the
# artifact release-files. See "Cutting a release" in CONTRIBUTING.md.
name: release

on:
  push:
    tags: ["v[0-9]+.*"]
  workflow_dispatch:

permissions: {}

concurrency:
  group: release-${{ github.ref }}
  cancel-in-progress: false

env:
  # The latest patch of the version that Cargo.toml requires. No cache is used, so nothing else
  # gets in.
  RUSTUP_TOOLCHAIN: "1.100.1"
  CARGO_TERM_COLOR: never

defaults:
  run:
    shell: bash

jobs:
  gate:
    name: Gate
    permissions:
      contents: read
    # actionlint does not know the newer spelling.
    uses: ./.github/workflows/gate.yml # zizmor: ignore[self-repository]

  test:
    name: All tests and checks
    runs-on: ubuntu-24.04
    timeout-minutes: 160
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Check that the tag is the program's version
        if: github.ref_type == 'tag'
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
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
        run: sudo update-alternatives --install /usr/bin/cc cc /usr/bin/gcc-14 100
      - uses: taiki-e/install-action@81b89d44df846439960c6ad4e5581e1a72ab5ba7 # v2.91.16
        with:
          tool: cargo-deny@0.19.0
          fallback: none
      - name: Make room for three builds and the tools
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - name: Install micromamba, which installs kubo and llama.cpp
        run: |
          "$CONDA/bin/conda" create --yes --override-channels --channel conda-forge \
            --prefix "$RUNNER_TEMP/micromamba" micromamba
          sudo ln --symbolic "$RUNNER_TEMP/micromamba/bin/micromamba" /usr/local/bin/
      - name: Test as root, which the NAT lab needs
        run: sudo --preserve-env env "PATH=$PATH" .ci/run --all

  package:
    name: Packages for ${{ matrix.target }}
    strategy:
      fail-fast: false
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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: actions/setup-python@6d4fd22b20465ccc0f7354476588e8df7c9ca0e0 # v7.1.0
        with:
          python-version: "3.15"
      - uses: actions/setup-node@8fccf151e3ba8038c300f83b40c8fd1e94f9c5ce # v7.2.0
        with:
          node-version: "26"
          package-manager-cache: false
      - name: Package for Linux
        if: runner.os == 'Linux'
        run: |
          sudo apt-get update
          sudo apt-get install --yes musl-tools
          cargo xtask package tar deb wheel npm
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
      - name: Do the same with the npm package
        run: | # zizmor: ignore[adhoc-packages] it was built in this job
          npm install --offline --prefix "$RUNNER_TEMP/npm" ./target/packages/*.tgz
          "$RUNNER_TEMP/npm/node_modules/.bin/homing" demo
      - name: Do the same with the Debian package
        if: runner.os == 'Linux'
        run: |
          sudo apt-get install --yes ./target/packages/*.deb
          /usr/bin/homing demo
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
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
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: packages-image
          path: target/packages/homing-*-image.tar*
          if-no-files-found: error

  assemble:
    name: Checksums, install script and formula
    needs: [package, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          pattern: packages-*
          merge-multiple: true
          path: target/release-files
      - name: Assemble
        run: |
          version=$(grep -m 1 '^version = ' Cargo.toml | cut -d '"' -f 2)
          repository=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY
          packaging/release/assemble.sh target/release-files "$version" \
            "$repository/releases/download/v$version" "$repository"
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: release-files
          path: target/release-files
          if-no-files-found: error

  publish:
    name: Publish
    if: github.event_name == 'push'
    needs: [gate, test, assemble]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write # creates the release
    steps:
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: release-files
          path: release-files
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          repository=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY
          [[ $GITHUB_REF_NAME == *-* ]] && is_early=true || is_early=false
          gh release create "$GITHUB_REF_NAME" release-files/* --verify-tag --prerelease="$is_early" \
            --title "Homing ${GITHUB_REF_NAME#v}" --notes "See $repository/blob/$GITHUB_REF_NAME/CHANGELOG.md"
