#!/usr/bin/env bash
# Usage: bootstrap.sh SUITE DIR
# Creates a minimal Debian root with systemd, from the mirror that this machine's apt uses.
set -euo pipefail
suite=$1 dir=$2
[[ -d $dir ]] && exit 0

echo "bootstrapping Debian $suite in $dir" >&2
# shellcheck disable=SC2016 # apt expands the field
mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' | grep -m1 '^http.*/debian/$' || true)
rm -rf --one-file-system "$dir.partial"
mkdir -p "$dir.partial"
# The namespaces ensure that no mount or process outlives an interrupted run.
timeout -s KILL 15m unshare --mount --pid --fork --kill-child --mount-proc \
  debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,libpam-systemd \
  "$suite" "$dir.partial" ${mirror:+"$mirror"}
mv "$dir.partial" "$dir"
