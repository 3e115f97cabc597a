#!/usr/bin/env bash
# Usage: npm.sh PACKAGE
# Installs and runs the npm package, outside the checkout and without a registry.
set -euo pipefail
source "$(dirname "$0")/harness.sh"
package=$(realpath "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
export npm_config_offline=true npm_config_audit=false npm_config_cache=$work/cache

the_npm_package_runs_the_demo_without_an_install_script() {
  echo '{}' >package.json
  npm install --ignore-scripts "$package"
  fails grep -iE 'scripts|dependencies' node_modules/homing/package.json
  ls node_modules/homing/{LICENSE,THIRD-PARTY-NOTICES,dist/index.d.ts}
  env -i HOME="$work" node_modules/.bin/homing demo
}

the_sdk_starts_the_packaged_program() {
  local node home
  node=$(node --print process.execPath)
  home=$(env -i PATH="$work" HOME="$work" HOMING_GATEWAY_ENABLED=false HOMING_MULTICAST_DNS=false \
    "$node" --input-type=module --eval '
    import { start } from "homing";
    const me = await start({ ephemeral: true, listen: "127.0.0.1:0" });
    console.log((await me.api("info")).home);')
  eventually test ! -e "${home:?}"
}

npx_runs_the_package_from_its_file() {
  npm uninstall homing
  test ! -e node_modules/.bin/homing
  prints '^homing [0-9]' npx --yes "file:$package" --version
}

run the_npm_package_runs_the_demo_without_an_install_script the_sdk_starts_the_packaged_program \
  npx_runs_the_package_from_its_file
finish
