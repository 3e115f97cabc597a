#!/usr/bin/env bash
# Usage: emulated.sh DEB WHEEL IMAGE NATIVE_DEB
# Runs the packages for the other architecture under QEMU, beside this machine's.
#
# Homing starts itself, so the kernel has to know the emulator. Since Linux 6.7 it can be registered
# in a user namespace, which leaves the machine's own list alone.
set -euo pipefail
source "$(dirname "$0")/harness.sh"
deb=$(realpath "$1") wheel=$(realpath "$2") image=$(realpath "$3") native_deb=$(realpath "$4")
architecture=$(dpkg-deb --field "$deb" Architecture)
case $architecture in
  arm64) arch=aarch64 machine='\xb7' ;;
  amd64) arch=x86_64 machine='\x3e' ;;
esac

tests=(the_deb_installs_and_runs_the_demo the_wheel_installs_and_runs_the_demo
  the_image_has_a_program_for_each_architecture agents_of_both_architectures_talk_and_swap_homes)
sandbox=(--user --map-root-user)
if [[ -z ${IN_SANDBOX:-} ]]; then
  if isolated "${sandbox[@]}" mount -t binfmt_misc none /proc/sys/fs/binfmt_misc 2>/dev/null; then
    IN_SANDBOX=1 isolated "${sandbox[@]}" bash "$0" "$@"
    exit
  fi
  skip "needs user namespaces and Linux 6.7" "${tests[@]}"
  finish
fi

ip link set lo up
mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
printf '%s' ":$arch:M:18:$machine\\x00::$(command -v "qemu-$arch"):" >/proc/sys/fs/binfmt_misc/register
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
foreign=$work/foreign/usr/bin/homing native=$work/native/usr/bin/homing

the_deb_installs_and_runs_the_demo() {
  mkdir -p foreign/var/lib/dpkg/{info,updates}
  touch foreign/var/lib/dpkg/status
  dpkg --root "$work/foreign" --log /dev/null --force-architecture --force-script-chrootless --install "$deb"
  # QEMU refuses a program for another architecture.
  "qemu-$arch" "$foreign" --version
  env -i HOME="$work" "$foreign" demo
}

the_wheel_installs_and_runs_the_demo() {
  python3 -m venv venv
  fails venv/bin/pip install --no-index --no-deps "$wheel"
  venv/bin/pip install --no-index --no-deps --platform "manylinux2014_$arch" --target site "$wheel"
  cmp site/bin/homing "$foreign"
  env -i HOME="$work" site/bin/homing demo
}

the_image_has_a_program_for_each_architecture() {
  dpkg-deb --extract "$native_deb" native
  local pair
  for pair in "$architecture $foreign" "$(dpkg --print-architecture) $native"; do
    rm -rf image
    skopeo --insecure-policy --tmpdir "$work" --override-arch "${pair% *}" copy "oci-archive:$image" dir:image
    tar -xzOf "image/$(skopeo inspect --raw dir:image | grep -oP '"layers".*sha256:\K\w+')" ./usr/bin/homing |
      cmp - "${pair#* }"
  done
}

agents_of_both_architectures_talk_and_swap_homes() {
  local a=$native b=$foreign relay address before
  "$native" --home relay relay serve --listen 127.0.0.1:0 --quic-port 0 --hostname 127.0.0.1 --json >relay.json 3>&- &
  eventually test -s relay.json
  relay=$(grep -oP '"relay": ?"\K[^"]+' relay.json)
  head -c 3M /dev/urandom >data
  "$a" --home a up --hostname a --relay "$relay" 3>&-
  "$b" --home b up --hostname b --relay "$relay" 3>&-
  eventually "$a" --home a handshake b
  eventually "$b" --home b approve a
  "$b" --home b expose --name echo -- cat
  before=$("$b" --home b info --json | field address)
  for round in first swapped; do
    eventually "$a" --home a ping b -c 1
    "$a" --home a connect b echo <data >echoed
    cmp echoed data
    "$b" --home b send a "$round" --wait --timeout 60s
    "$a" --home a down
    "$b" --home b down
    a=$foreign b=$native
    "$a" --home a up 3>&-
    "$b" --home b up 3>&-
  done
  address=$("$b" --home b info --json | field address)
  [[ $address == fd* && $address == "$before" ]]
  "$a" --home a recv >messages
  grep first messages
  grep swapped messages
  "$a" --home a audit verify
  "$b" --home b audit verify
}

command -v skopeo >/dev/null || { echo "skopeo is missing; run \`apt install skopeo\`" >&2 && exit 1; }
run "${tests[@]}"
finish
