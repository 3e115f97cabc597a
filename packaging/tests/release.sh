#!/usr/bin/env bash
# Usage: release.sh TARBALL
# Assembles a release, and runs its install script against a server on loopback. TARBALL serves as
# this machine's archive. The other three hold a script that prints its platform.
set -euo pipefail
source "$(dirname "$0")/harness.sh"
tarball=$(realpath "$1") assemble=$(realpath "$(dirname "$0")/../release/assemble.sh")
work=$(mktemp -d) server=
trap '[[ -z $server ]] || kill "$server"; rm -rf "$work"' EXIT
cd "$work"
unset http_proxy HTTP_PROXY all_proxy ALL_PROXY

mkdir release tools
tar -xzf "$tarball"
mv homing-*/ real
version=$(real/homing --version | cut -d' ' -f2) own=$(uname -m)-unknown-linux-musl
for target in {x86_64,aarch64}-{unknown-linux-musl,apple-darwin}; do
  name=homing-$version-$target
  if [[ $target == "$own" ]]; then
    cp -al real "$name"
  else
    mkdir "$name"
    printf '#!/bin/sh\necho %s\n' "$target" >"$name/homing"
    chmod +x "$name/homing"
  fi
  tar -c "$name" | gzip -1 >"release/$name.tar.gz"
  (cd release && sha256sum "$name.tar.gz" >"$name.tar.gz.sha256")
done

python3 -u -m http.server --bind 127.0.0.1 0 >server.log 2>&1 &
server=$!
eventually grep -q ' port ' server.log
url=http://127.0.0.1:$(sed -nE 's/.* port ([0-9]+) .*/\1/p' server.log)

install_as() { # install_as SYSTEM MACHINE
  # shellcheck disable=SC2016 # the script expands it
  printf '#!/bin/sh\ncase $1 in -s) echo %s ;; -m) echo %s ;; esac\n' "$1" "$2" >tools/uname
  chmod +x tools/uname
  PATH=$work/tools:$PATH HOMING_INSTALL_DIR=$work/other sh release/install.sh
}

a_release_has_checksums_of_all_files_and_no_placeholders() {
  cp -r release damaged
  echo >>"damaged/homing-$version-x86_64-apple-darwin.tar.gz"
  fails bash "$assemble" damaged "$version" "$url/damaged" "$url"
  bash "$assemble" release "$version" "$url/release" "$url"
  cd release
  sha256sum --check SHA256SUMS
  (($(wc -l <SHA256SUMS) == 6))
  fails grep -E '@[A-Za-z0-9_-]+@' install.sh homing.rb
}

the_formula_names_each_archive_with_its_checksum_and_real_files() {
  local file checksum
  sed -nE 's/^ *(url|sha256) "(.*\/)?(.*)"/\3/p' release/homing.rb | paste - - >pairs
  (($(wc -l <pairs) == 4))
  while read -r file checksum; do grep -Fx "$checksum  $file" release/SHA256SUMS; done <pairs
  grep '\.install' release/homing.rb | grep -oP '"\K[^", ]+(?=")' >installed
  while read -r file; do compgen -G "real/$file"; done <installed
}

the_script_installs_and_updates_from_a_pipe() {
  for _ in first again; do
    HOMING_INSTALL_DIR="$work/my bin" sh <release/install.sh
    cmp "my bin/homing" real/homing
  done
  [[ $(ls -A "my bin") == homing ]]
}

the_script_picks_the_archive_of_each_platform() {
  prints aarch64-apple-darwin install_as Darwin arm64
  prints x86_64-apple-darwin install_as Darwin x86_64
  local other=aarch64
  [[ $own != aarch64-* ]] || other=x86_64
  install_as Linux "$other"
  prints "^$other-unknown-linux-musl" other/homing
  prints 'no package for riscv64' install_as Linux riscv64
  fails install_as FreeBSD amd64
}

a_changed_or_missing_archive_installs_nothing() {
  local before
  before=$(other/homing)
  HOMING_DOWNLOAD_URL=$url/damaged prints "SHA-256 is" install_as Darwin x86_64
  HOMING_DOWNLOAD_URL=$url/damaged fails install_as Darwin x86_64
  HOMING_DOWNLOAD_URL=$url/missing prints "cannot download" install_as Darwin x86_64
  [[ $(other/homing) == "$before" && $(ls -A other) == homing ]]
}

run a_release_has_checksums_of_all_files_and_no_placeholders \
  the_formula_names_each_archive_with_its_checksum_and_real_files \
  the_script_installs_and_updates_from_a_pipe the_script_picks_the_archive_of_each_platform \
  a_changed_or_missing_archive_installs_nothing
finish
