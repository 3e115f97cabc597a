# shellcheck shell=bash
# Runs shell functions as tests, and reports them in the format of `cargo test`.

passed=0 failed=0 skipped=0
unset "${!HOMING_@}"
export HOMING_MULTICAST_DNS=false

# Runs each named function until its first failing command.
run() {
  local name status
  for name; do
    set +e
    (
      set -eE
      trap 'echo "failed at line $LINENO (called from ${BASH_LINENO[*]}): $BASH_COMMAND" >&2' ERR
      "$name"
    ) 3>&1 >"${work:?}/test.log" 2>&1
    status=$?
    set -e
    if ((status == 0)); then
      echo "test $name ... ok"
      passed=$((passed + 1))
    else
      echo "test $name ... FAILED"
      tail -n 40 "$work/test.log"
      failed=$((failed + 1))
    fi
  done
}

skip() { # skip REASON NAME…
  local name
  for name in "${@:2}"; do
    echo "test $name ... ignored, $1"
    skipped=$((skipped + 1))
  done
}

finish() {
  echo "test result: $passed passed; $failed failed; $skipped ignored"
  exit $((failed > 0))
}

# Prints a measurement from inside a test.
report() { echo "     $*" >&3; }

now_ms() { date +%s%3N; }

eventually() {
  local deadline=$((SECONDS + 90))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < deadline)) || { "$@"; return; }
    sleep 0.1
  done
}

fails() { ! "$@"; }

prints() { # prints PATTERN COMMAND…: ignores the command's exit status
  local output
  output=$("${@:2}" 2>&1 || true)
  grep -qE -- "$1" <<<"$output" || { echo "expected /$1/ from ${*:2}: $output" && false; }
}

# Prints the first value of a key in the indented JSON on standard input.
field() { sed -nE "s/^ *\"$1\": \"?([^\",]*)\"?,?$/\1/p" | sed -n 1p; }

# Runs a command with its own mounts, processes and network, all of which end with it.
isolated() { timeout -s KILL 10m unshare --mount --net --pid --fork --kill-child --mount-proc "$@"; }
