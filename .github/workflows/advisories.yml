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
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: taiki-e/install-action@ba47c86ac325773530516bb756137ac718732518 # v2.86.5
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
