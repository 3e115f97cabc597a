# shellcheck shell=bash
# A disposable Debian machine with systemd as process 1. Its changes are kept in memory, and its
# only network is the loopback interface that it shares with the test.

# Runs the calling script again in new namespaces and a new cgroup, or fails if that is impossible.
enter_sandbox() {
  local hierarchy status=0
  [[ -n ${SANDBOX_CGROUP:-} ]] && return
  command -v systemd-nspawn >/dev/null && isolated ip link set lo up 2>/dev/null || return
  hierarchy=$(findmnt --first-only --noheadings --types cgroup2 --output TARGET) || return
  SANDBOX_CGROUP=$(mktemp -d "$hierarchy$(sed -n 's/^0:://p' /proc/self/cgroup)/homing-test.XXXXXX") || return
  export SANDBOX_CGROUP
  # shellcheck disable=SC2016 # the inner shell expands these
  isolated sh -c 'echo 0 >"$SANDBOX_CGROUP/cgroup.procs" && exec unshare --cgroup bash "$@"' - "$0" "$@" || status=$?
  eventually find "$SANDBOX_CGROUP" -type d -delete
  exit "$status"
}

create_machine() { # create_machine ROOT
  work=/run/test machine=/run/test/machine
  ip link set lo up &&
    mount -t tmpfs tmpfs /run &&
    mount -t tmpfs tmpfs /sys/fs/cgroup &&
    mount -t cgroup2 cgroup2 /sys/fs/cgroup &&
    mkdir -p "$machine" "$work/upper" "$work/overlay" &&
    mount -t overlay overlay -o "lowerdir=$1,upperdir=$work/upper,workdir=$work/overlay" "$machine" &&
    # Skip timers and other jobs that would compete with the tests.
    ln -s /dev/null "$machine/etc/systemd/system/timers.target"
}

boot() {
  (
    echo 0 >"$(mktemp -d /sys/fs/cgroup/boot.XXXXXX)/cgroup.procs"
    SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 SYSTEMD_NSPAWN_LOCK=0 exec systemd-nspawn --boot --quiet \
      --directory="$machine" --register=no --keep-unit --link-journal=no --resolv-conf=off \
      --console=read-only --capability=CAP_NET_ADMIN
  ) >"$work/console.log" 2>&1 3>&- &
  echo $! >"$work/nspawn.pid"
  eventually is_booted
}

is_booted() {
  pgrep --parent "$(<"$work/nspawn.pid")" --exact systemd >"$work/init.pid" &&
    prints '^(running|degraded)' root systemctl is-system-running
}

# Ends every process on the machine without warning.
cut_power() {
  kill -KILL "$(<"$work/init.pid")"
  eventually fails kill -0 "$(<"$work/nspawn.pid")"
}

as() { # as USER COMMAND…
  local dir
  dir=$(grep "^$1:" "$machine/etc/passwd" | cut -d: -f6)
  nsenter --target "$(<"$work/init.pid")" --mount --pid --uts --ipc --root --wd \
    env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME="$dir" \
    setpriv --reuid "$1" --regid "$1" --init-groups "${@:2}" 3>&-
}

root() { as root "$@"; }
