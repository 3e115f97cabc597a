#!/bin/sh
# Installs Homing @VERSION@: picks the archive for this machine, verifies it and copies the program.
#
#   HOMING_INSTALL_DIR   where to put it; default: /usr/local/bin for root, otherwise ~/.local/bin
#   HOMING_DOWNLOAD_URL  a mirror of the release's files
#
# The checksums are part of this script, so a mirror cannot change what is installed.
set -eu

version='@VERSION@'
url=${HOMING_DOWNLOAD_URL:-'@URL@'}
checksums='
@CHECKSUMS@
'

fail() { # fail MESSAGE NEXT_STEP
  printf 'error: %s\n  next: %s\n' "$1" "$2" >&2
  exit 1
}

has() { command -v "$1" >/dev/null 2>&1; }

target() {
  case $(uname -s) in
    Linux) system=unknown-linux-musl ;;
    Darwin) system=apple-darwin ;;
    *) fail "Homing has no package for $(uname -s)" "use Linux or macOS" ;;
  esac
  case $(uname -m) in
    x86_64 | amd64) arch=x86_64 ;;
    aarch64 | arm64) arch=aarch64 ;;
    *) fail "Homing has no package for $(uname -m)" "build it from source" ;;
  esac
  # Under Rosetta, uname reports an Intel processor.
  if [ $system = apple-darwin ] && [ "$(sysctl -n hw.optional.arm64 2>/dev/null)" = 1 ]; then
    arch=aarch64
  fi
  echo "$arch-$system"
}

download() { # download URL FILE
  if has curl; then
    curl --fail --silent --show-error --location --retry 2 --output "$2" "$1"
  elif has wget; then
    wget -q -O "$2" "$1"
  else
    fail "neither curl nor wget is installed" "install one of them"
  fi
}

sha256() {
  if has sha256sum; then
    sha256sum <"$1" | cut -c1-64
  elif has shasum; then
    shasum -a 256 <"$1" | cut -c1-64
  else
    fail "neither sha256sum nor shasum is installed" "install one of them"
  fi
}

main() {
  [ $# = 0 ] || fail "this script takes no arguments" "set HOMING_INSTALL_DIR to choose the directory"
  case $version in @*) fail "this is the template of the script" "run the install.sh of a release" ;; esac
  name=homing-$version-$(target)
  expected=$(echo "$checksums" | awk -v file="$name.tar.gz" '$2 == file { print $1 }')
  [ -n "$expected" ] || fail "this release has no $name.tar.gz" "build Homing from source"

  if [ "$(id -u)" = 0 ]; then dir=/usr/local/bin; else dir=$HOME/.local/bin; fi
  dir=${HOMING_INSTALL_DIR:-$dir}
  # Renaming within one file system replaces a running program safely.
  work=$(mkdir -p "$dir" && mktemp -d "$dir/.homing.XXXXXX") ||
    fail "cannot write to $dir" "set HOMING_INSTALL_DIR to another directory"
  trap 'rm -rf "$work"' EXIT
  trap 'exit 1' HUP INT TERM

  echo "downloading $name.tar.gz" >&2
  download "${url%/}/$name.tar.gz" "$work/archive" ||
    fail "cannot download ${url%/}/$name.tar.gz" "check the network, or set HOMING_DOWNLOAD_URL to a mirror"
  actual=$(sha256 "$work/archive")
  [ "$actual" = "$expected" ] ||
    fail "the archive's SHA-256 is $actual instead of $expected" "nothing was installed; try again"
  tar -xzof "$work/archive" -C "$work" "$name/homing"
  installed=$("$work/$name/homing" --version) ||
    fail "the program does not run here" "nothing was installed; check that $dir allows programs"
  mv -f "$work/$name/homing" "$dir/homing"

  echo "installed $installed as $dir/homing"
  case :$PATH: in
    *:"$dir":*) ;;
    *) echo "add it to your PATH: export PATH=\"$dir:\$PATH\"" ;;
  esac
  echo "try it with \`homing demo\`, or update a running agent with \`homing restart\`"
}

# This comes last, so that a download of the script that was cut off does nothing.
main "$@"
