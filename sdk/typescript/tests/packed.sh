#!/usr/bin/env bash
# Usage: HOMING_BIN=PROGRAM packed.sh TOOLS
# Installs the output of `npm pack` in an empty folder, and runs every test there on Node and on Bun.
# TOOLS has Bun and the libraries in its node_modules.
set -euo pipefail
sdk=$(cd "$(dirname "$0")/.." && pwd) tools=$(cd "$1" && pwd)
export CASES=$sdk/../conformance/cases.json DO_NOT_TRACK=1 MASTRA_TELEMETRY_DISABLED=1
work=$(mktemp -d "$tools/packed.XXXXXX")
trap 'rm -rf "$work"' EXIT
mkdir "$work/source" "$work/program"

# Packing rewrites dist, which other tests may be reading.
cd "$work/source"
cp -R "$sdk"/{package.json,tsconfig.json,README.md,src} .
ln -s "$sdk/node_modules" .
npm pack --silent --ignore-scripts=false

cd "$work/program"
echo '{"type": "module"}' >package.json
npm install --offline --ignore-scripts --no-audit --no-fund ../source/*.tgz
cp -R "$sdk"/{tests,tsconfig.json} .
"$sdk/node_modules/.bin/tsc" --project tests/libraries --typeRoots "$sdk/node_modules/@types"

tests=(./build/*.test.js ./build/libraries/*.test.js) buns=("$tools"/node_modules/@oven/*/bin/bun) status=0
node --test --test-reporter=spec --test-timeout=1200000 "${tests[@]}" || status=1
"${buns[0]}" test --no-install --timeout=600000 "${tests[@]}" 2>&1 || status=1
exit "$status"
