# Checks the locked dependencies against RustSec's advisories. The gate does not, because a new
# advisory would fail changes that have nothing to do with it. The exceptions are in deny.toml.
name: advisories

on:
  schedule:
    - cron: "17 5 * * *"
  workflow_dispatch:

permissions: {}

concurrency:
  group: advisories-${{ github.ref }}

jobs:
  advisories:
    name: Advisories and yanked versions
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: taiki-e/install-action@81b89d44df846439960c6ad4e5581e1a72ab5ba7 # v2.91.16
        with:
          tool: cargo-deny@0.19.0
          fallback: none
      - name: Check
        run: cargo deny --locked check advisories
      - name: Look for new advisories of quinn, which may apply to its fork noq
        if: ${{ !cancelled() }}
        env:
          # Raise this once noq has been checked for each advisory that the step prints.
          REVIEWED: RUSTSEC-2026-0538
        run: |
          git clone --quiet --depth 1 https://github.com/rustsec/advisory-db "$RUNNER_TEMP/db"
          basename --suffix .md "$RUNNER_TEMP"/db/crates/quinn*/RUSTSEC-*.md |
            awk -v reviewed="$REVIEWED" '$0 > reviewed { print; is_new = 1 } END { exit is_new }'
