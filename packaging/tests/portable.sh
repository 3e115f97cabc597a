#!/usr/bin/env bash
# Usage: portable.sh TARBALL WHEEL ROOTFS
# Installs and runs the packages that need no distribution, outside the checkout.
set -euo pipefail
source "$(dirname "$0")/harness.sh"
tarball=$(realpath "$1") wheel=$(realpath "$2") rootfs=$(realpath "$3")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

the_tarball_has_a_checksum_licences_and_an_sbom() {
  (cd "$(dirname "$tarball")" && sha256sum --check "$tarball.sha256")
  tar -xzf "$tarball"
  cd homing-*/
  env -i ./homing --home "$work/agent" key init
  grep -q 'Apache License' LICENSE
  grep -q '^====.* ed25519-dalek' THIRD-PARTY-NOTICES
  grep -q '"purl": "pkg:cargo/iroh@' homing.cdx.json
  fails grep -q proptest homing.cdx.json
}

the_wheel_runs_the_demo_and_uninstalls() {
  python3 -m venv venv
  venv/bin/pip install --no-index --no-deps "$wheel"
  ls venv/lib/python*/site-packages/homing/py.typed
  env -i HOME="$work" venv/bin/homing demo
  venv/bin/pip uninstall --yes homing
  test ! -e venv/bin/homing
}

instruction() { sed -n "s/^$1 //p" "$(dirname "$rootfs")/Containerfile" | tr -d '[]",'; }

# shellcheck disable=SC2207 # the instructions are lists of words
the_image_keeps_its_agent_across_containers() {
  mkdir image
  local layer
  layer=$(instruction ADD | cut -d' ' -f1)
  tar -xpzf "$(dirname "$rootfs")/${layer/\$TARGETARCH/$(dpkg --print-architecture)}" --numeric-owner -C image
  local enter=(env -i $(instruction ENV) "$(command -v chroot)" "--userspec=$(instruction USER)" image)
  local command=($(instruction ENTRYPOINT) $(instruction CMD)) check=($(instruction 'HEALTHCHECK CMD'))
  local addresses=()
  for _ in first second; do
    isolated sh -c 'ip link set lo up && mount -t proc proc image/proc && exec "$@"' - \
      "${enter[@]}" "${command[@]}" 3>&- &
    eventually "${enter[@]}" "${check[@]}"
    addresses+=("$("${enter[@]}" homing info --json | field address)")
    "${enter[@]}" homing down --timeout 60s
    wait $!
  done
  [[ ${addresses[0]} == fd* && ${addresses[0]} == "${addresses[1]}" ]]
}

run the_tarball_has_a_checksum_licences_and_an_sbom the_wheel_runs_the_demo_and_uninstalls
if isolated ip link set lo up 2>/dev/null; then
  run the_image_keeps_its_agent_across_containers
else
  skip "needs root, namespaces and iproute2" the_image_keeps_its_agent_across_containers
fi
finish
