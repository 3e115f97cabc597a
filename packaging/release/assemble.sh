#!/usr/bin/env bash
# Usage: assemble.sh FOLDER VERSION URL HOMEPAGE
# Adds install.sh, homing.rb and SHA256SUMS to a folder of packages that will be published at URL.
set -euo pipefail
(($# == 4)) || { sed -n '2s/^# //p' "$0" >&2 && exit 2; }
templates=$(cd "$(dirname "$0")" && pwd) version=$2 url=${3%/} homepage=$4
cd "$1"

# The values end up in shell and Ruby strings.
for value in "$version" "$url" "$homepage"; do
  [[ $value =~ ^[A-Za-z0-9:/._+%-]+$ ]] || { echo "error: unsafe characters in '$value'" >&2 && exit 2; }
done

# A package that was damaged on its way here must not get a new checksum.
for file in *.sha256; do
  [[ -e $file ]] && sha256sum --check --quiet "$file" && rm "$file"
  [[ ! -e $file ]] || exit 1
done

script=$(<"$templates/install.sh") formula=$(<"$templates/homing.rb") archives=()
for target in {x86_64,aarch64}-{unknown-linux-musl,apple-darwin}; do
  archives+=("$(sha256sum "homing-$version-$target.tar.gz")")
  formula=${formula//@$target@/${archives[-1]:0:64}}
done

fill() {
  local text=${1//@VERSION@/$version}
  text=${text//@URL@/$url}
  text=${text//@HOMEPAGE@/$homepage}
  echo "${text//@CHECKSUMS@/$(printf '%s\n' "${archives[@]}")}"
}
fill "$script" >install.sh
fill "$formula" >homing.rb

rm -f SHA256SUMS
checksums=$(sha256sum -- *)
echo "$checksums" >SHA256SUMS
