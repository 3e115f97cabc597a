#!/bin/sh
# Runs a command as root of a new user namespace, where it can build networks without privileges.
set -eu

# `ip netns` keeps its names in /run, and an ordinary user's PATH may lack `ip` and `nft`.
PATH=$PATH:/usr/sbin:/sbin exec unshare --user --map-root-user --net --mount \
  sh -ec 'mount -t tmpfs none /run; ip link set lo up; exec "$@"' sh "$@"
