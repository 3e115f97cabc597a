#!/usr/bin/env bash
# Usage: debian.sh ROOT DEB
# Installs the package on a root from bootstrap.sh and runs it under systemd. Each test continues
# from the state that the previous one left.
set -euo pipefail
source "$(dirname "$0")/harness.sh"
source "$(dirname "$0")/machine.sh"

tests=(
  the_unit_brings_back_the_agent_that_up_started
  the_unit_takes_over_from_a_background_daemon
  up_down_and_restart_agree_with_systemd
  exposed_commands_and_files_work_in_the_sandbox
  a_failed_install_is_undone
  a_hung_daemon_is_restarted
  a_second_agent_uses_the_template
  sudo_installs_the_agent_of_the_user
  a_user_service_needs_no_root
  the_key_and_an_invitation_can_be_credentials
  a_relay_and_a_registry_run_as_services
  everything_returns_after_a_power_cut
  the_units_are_valid_and_hardened
  update_and_rollback_restart_the_service
  uninstalling_keeps_the_key
)

peer() { "$work/package/usr/bin/homing" --home "$work/peer" "$@" 3>&-; }
property() { root systemctl show --value --property "$1" "${2:-homing}"; }
reachable() { eventually peer ping worker -c 1; }
install_deb() { root apt-get install --yes --allow-downgrades "$1"; }
is_supervised() { [[ $(root homing info --json | field pid) == "$(property MainPID)" ]]; }
has_replaced() { [[ $(property MainPID) != "$1" && $(property ActiveState) == active ]] && is_supervised; }

the_unit_brings_back_the_agent_that_up_started() {
  local began started
  began=$(now_ms)
  install_deb /srv/homing.deb
  fails root systemctl is-enabled homing
  fails root systemctl is-active homing
  root homing up --hostname worker --relay "$relay"
  eventually peer handshake worker
  eventually root homing approve "$(peer info --json | field node_id)"
  reachable
  cut_power
  boot
  fails root homing daemon status --check
  started=$(now_ms)
  root systemctl start homing
  report "systemctl start to ready: $(($(now_ms) - started)) ms"
  peer ping worker -c 1 || { report "the first ping failed" && reachable; }
  report "systemctl start to reachable: $(($(now_ms) - started)) ms"
  report "apt install to reachable: $(($(now_ms) - began)) ms ($(root getconf GNU_LIBC_VERSION))"
  is_supervised
  prints 'running as worker' property StatusText
  prints planner root homing status
  root test -s /usr/share/man/man1/homing-up.1.gz -a -s /usr/share/bash-completion/completions/homing
}

the_unit_takes_over_from_a_background_daemon() {
  root systemctl stop homing
  root homing up
  fails is_supervised
  root systemctl enable --now homing
  is_supervised
}

up_down_and_restart_agree_with_systemd() {
  root homing down --timeout 60s
  eventually prints '^dead' property SubState
  eventually prints 192.0.2.1 root homing up --listen 192.0.2.1:1
  root homing up --set dht.k=7
  is_supervised
  root homing restart --set dht.k=9
  eventually root homing service status
  is_supervised
  prints '"key":"dht.k","value":9' eval 'root homing api /v1/config | tr -d " \n"'
  prints SIGTERM root homing daemon logs
  eventually prints SIGTERM root journalctl -u homing
  reachable
}

exposed_commands_and_files_work_in_the_sandbox() {
  root mkdir '/srv/100% data'
  root homing expose --name write -- sh -c 'touch "/srv/100% data/x" 2>&1 && echo written'
  eventually prints Read-only peer connect worker write
  root homing service install --writable '/srv/100% data'
  eventually prints written peer connect worker write
  prints '^unchanged' root homing service install
  root sh -c 'echo hello >/tmp/report.txt'
  root homing send planner --file /tmp/report.txt --timeout 60s
  eventually grep -rq hello "$work/peer/inbox"
}

a_failed_install_is_undone() {
  fails root homing service install --credential identity=/etc/passwd --hostname lost
  is_supervised
  prints 'running as worker' property StatusText
}

a_hung_daemon_is_restarted() {
  local drop_in=$machine/etc/systemd/system/homing.service.d/watchdog.conf
  printf '[Service]\nWatchdogSec=2\nWatchdogSignal=KILL\n' >"$drop_in"
  root systemctl daemon-reload
  root systemctl restart homing
  eventually root systemctl kill --kill-who=main --signal=STOP homing
  eventually prints 'Watchdog timeout' root journalctl -u homing
  eventually is_supervised
  rm "$drop_in"
  root systemctl daemon-reload
  root systemctl restart homing
}

a_second_agent_uses_the_template() {
  root sh -c 'homing up --home ~/.homing-reviewer --hostname reviewer'
  root systemctl start homing@reviewer
  prints 'running as reviewer' root homing service status --instance reviewer
  root sh -c 'homing service remove --home ~/.homing-reviewer'
  fails root systemctl is-active homing@reviewer
  is_supervised
}

sudo_installs_the_agent_of_the_user() {
  local address tun=()
  # The machine has no udev, which normally gives this device mode 0666.
  [[ -c /dev/net/tun && -d /proc/sys/net/ipv6 ]] &&
    root sh -c 'mknod -m 666 /dev/net/new c 10 200 && mv /dev/net/new /dev/net/tun' && tun=(--tun)
  root useradd --create-home alice
  address=$(as alice sh -c 'HOMING_NAME=alice homing up --home ~/.homing-a --json' | field address)
  root env SUDO_USER=alice homing service install --instance a "${tun[@]}"
  prints '^alice$' property User homing@a
  prints "running as alice $address" as alice sh -c 'homing service status --home ~/.homing-a'
  as alice sh -c 'homing restart --home ~/.homing-a --hostname alice-2'
  eventually prints "running as alice-2 $address" property StatusText homing@a
  ((${#tun[@]} == 0)) || ip link show homing0
  root homing service remove --instance a
  root test ! -e /etc/systemd/system/homing@a.service.d
}

a_user_service_needs_no_root() {
  local address flags=()
  # systemd 247 cannot mount /proc for the sandbox of a user service.
  if prints '^systemd 247' root systemctl --version || fails as alice unshare --user true; then
    flags=(--no-sandbox)
  fi
  root loginctl enable-linger alice
  root systemctl start "user@$(as alice id -u)"
  address=$(as alice homing up --hostname laptop --json | field address)
  as alice homing service install "${flags[@]}"
  as alice homing down --timeout 60s
  as alice homing up
  prints "running as laptop $address" as alice homing service status
}

the_key_and_an_invitation_can_be_credentials() {
  local address
  address=$(root homing key init --home /srv/vault --json | field address)
  root useradd --system --create-home --base-dir /var/lib spot
  peer fleet create research
  (umask 077 && peer fleet invite research >"$machine/srv/token")
  root homing service install --run-as spot --instance spot \
    --credential join=/srv/token --credential identity=/srv/vault/identity.json
  prints "$address" property StatusText homing@spot
  fails prints '"code": "key_' root homing info --json --home /var/lib/spot/.homing-spot
  eventually prints '"state": "member"' root homing fleet list --json --home /var/lib/spot/.homing-spot
  root test ! -e /var/lib/spot/.homing-spot/identity.json
  root homing service remove --instance spot
}

a_relay_and_a_registry_run_as_services() {
  root homing service install relay --run-as spot --listen 127.0.0.1:443 --hostname 127.0.0.1
  property StatusText homing-relay | grep -o 'sha256=[0-9a-f]*' >"$work/pin"
  : </dev/tcp/127.0.0.1/443
  root systemctl start homing-registry
  : </dev/tcp/127.0.0.1/7400
  root homing service remove registry
}

everything_returns_after_a_power_cut() {
  cut_power
  boot
  reachable
  is_supervised
  prints "$(<"$work/pin")" root homing service status relay
  eventually prints 'running as laptop' as alice homing service status
  as alice homing service remove
  root homing service remove relay
}

the_units_are_valid_and_hardened() {
  local unit score units=(homing.service homing@x.service homing-relay.service homing-registry.service)
  fails prints homing root systemd-analyze verify "${units[@]}"
  for unit in "${units[@]}"; do
    score=$(root systemd-analyze security "$unit" | sed -nE 's/.*exposure level for .*: ([0-9.]+) .*/\1/p')
    report "exposure of $unit: $score"
    [[ $score == [012].* ]]
  done
}

update_and_rollback_restart_the_service() {
  local package pid
  sed -i 's/^Version: .*/&+1/' "$work/package/DEBIAN/control"
  dpkg-deb -Znone --build "$work/package" "$machine/srv/newer.deb"
  for package in newer homing; do
    pid=$(property MainPID)
    install_deb "/srv/$package.deb"
    has_replaced "$pid"
    reachable
  done
  fails root systemctl is-active homing-registry
}

uninstalling_keeps_the_key() {
  root homing service remove
  root systemctl enable --now homing
  root apt-get purge --yes homing
  fails root systemctl is-active homing
  fails prints . root find /etc /usr -name '*homing*'
  root sh -c 'test -s ~/.homing/identity.json'
}

if ! { [[ -d $1 ]] && enter_sandbox "$@" && create_machine "$1" && boot; }; then
  skip "needs root, a Debian root, systemd-nspawn and cgroup v2" "${tests[@]}"
  finish
fi
cp "$2" "$machine/srv/homing.deb"
dpkg-deb --raw-extract "$2" "$work/package"
if ! root apt-get install --simulate /srv/homing.deb >/dev/null 2>&1 &&
  grep -q '^Depends: libc6' "$work/package/DEBIAN/control"; then
  skip "this dynamically linked binary needs a newer glibc" "${tests[@]}"
  finish
fi
"$work/package/usr/bin/homing" --home "$work/relay" relay serve --json \
  --listen 127.0.0.1:3340 --quic-port 7900 --hostname 127.0.0.1 >"$work/relay.json" &
eventually test -s "$work/relay.json"
relay=$(sed -E 's/.*"relay":"([^"]*)".*/\1/' "$work/relay.json")
peer up --hostname planner --relay "$relay" >/dev/null

for index in "${!tests[@]}"; do
  run "${tests[index]}"
  ((failed == 0)) && continue
  root journalctl --no-pager --lines 40
  skip "an earlier test failed" "${tests[@]:index+1}"
  break
done
finish
