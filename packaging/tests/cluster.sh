#!/usr/bin/env bash
# Usage: cluster.sh PACKAGES [COMMAND…]
# Tests the image in the directory PACKAGES with Podman, and follows docs/guides/kubernetes.md on a
# real cluster. COMMAND, such as `bash`, runs after the tests while the cluster is still up.
set -euo pipefail
source "$(dirname "$0")/harness.sh"
source "$(dirname "$0")/kubernetes.sh"
checkout=$(realpath "$(dirname "$0")/../..") packages=$(realpath "$1")
chart=$checkout/packaging/helm/homing gateway=http://127.0.0.1:7420

# Runs the `sh` blocks under a heading of the guide.
follow() {
  local commands
  commands=$(awk -v heading="## $1" '/^## / { is_wanted = $0 == heading } /^```$/ { in_block = 0 }
    is_wanted && in_block; /^```sh$/ { in_block = 1 }' "$checkout/docs/guides/kubernetes.md")
  [[ -n $commands ]]
  ISSUER_KEYS=--jwks=jwks.json bash -euxo pipefail -c "$commands"
}

agents() { kubectl --namespace agents "$@"; }
planner() { agents exec planner-0 -c homing -- homing "$@"; }
planner_app() { agents exec planner-0 -c app -- "$@"; }
relay() { kubectl --namespace homing exec "homing-relay-$1" -c homing -- homing "${@:2}"; }
relay_urls() { for index in 0 1; do relay "$index" info --json | jq -er .serving_relay.relay; done; }
pod_ip() { kubectl --namespace "$1" get pod "$2" -o 'jsonpath={.status.podIP}'; }
upgrade() { helm upgrade homing "$chart" --namespace homing --wait --reset-then-reuse-values "$@"; }
has_ready_workers() { prints "^web +research +.* worker +$1/$1 " planner services; }

# The application answers with its pod's name. It dies at once on SIGTERM, which is the hardest case.
build_images() {
  podman build --quiet --format docker --tag "$IMAGE" --file "$packages/Containerfile" "$packages"
  mkdir -p "$work/app/www/cgi-bin"
  ln -s /etc/hostname "$work/app/www/index.html"
  # shellcheck disable=SC2016 # the container's shell expands this
  printf '#!/bin/sh\ncat >/dev/null; sleep "$QUERY_STRING"; echo; hostname\n' |
    install /dev/stdin "$work/app/www/cgi-bin/work"
  busybox_image "$APP_IMAGE" "$work/app" 'httpd -f -p 8080 -h /www'
}

# Calls the workers during a command. The gateway never repeats a POST, so any cut request shows.
fails_no_request() {
  # shellcheck disable=SC2016 # the container's shell expands these
  planner_app sh -c 'rm -f /dev/shm/stop; for seconds in 0.1 0.1 1 3; do
    for _ in $(seq 3000); do
      [ -e /dev/shm/stop ] || timeout 60 wget -qO- --post-data x "$0?$seconds" 2>&1 || echo failed
    done &
  done; wait' "$gateway/@tag:worker/web/cgi-bin/work" >"$work/answers" 3>&- &
  local calls=$!
  patiently test -s "$work/answers"
  "$@"
  planner_app touch /dev/shm/stop
  wait "$calls"
  sort "$work/answers" | uniq -c
  fails grep -qv '^worker-' "$work/answers"
  report "$(wc -l <"$work/answers") requests to $(sort -u "$work/answers" | wc -l) pods"
}

podman_keeps_the_address_on_a_volume() {
  local run=(run --detach --name agent --pids-limit 0 --network none --read-only --volume agent:/var/lib/homing)
  local address
  podman "${run[@]}" "$IMAGE"
  patiently podman healthcheck run agent
  address=$(podman exec agent homing info --json | jq -er .address)
  podman stop --time 60 agent
  prints '^0$' podman inspect --format '{{.State.ExitCode}}' agent
  podman start agent
  patiently podman healthcheck run agent
  prints "$address" podman exec agent homing info
  podman rm --force --time 60 agent
  podman "${run[@]}" "$IMAGE"
  patiently prints "$address" podman exec agent homing info
  podman rm --force --time 60 agent
}

the_chart_refuses_values_that_cannot_work() {
  local render=(helm template "$chart" --set image.repository=x)
  helm lint --strict "$chart" --set image.repository=x,registry.enabled=true,metrics.podMonitor=true
  prints '^    release: stack$' "${render[@]}" --set metrics.podMonitor=true,metrics.podMonitorLabels.release=stack
  prints 'set image.repository' helm template "$chart"
  prints 'replicaCount' "${render[@]}" --set relay.replicaCount=3
  prints '/fleet/id' "${render[@]}" --set fleet.id=research
  prints 'its own URL' "${render[@]}" --set relay.publicUrl=https://relay.example.net
  prints 'needs relay.publicUrl' "${render[@]}" --set relay.service.type=LoadBalancer
  prints 'set fleet.id' "${render[@]}" --set relay.service.type=LoadBalancer,relay.replicas=1,relay.publicUrl=https://x
  prints 'share PostgreSQL' "${render[@]}" --set registry.enabled=true,registry.replicas=2
  prints 'needs registry.audience' "${render[@]}" --set registry.enabled=true,registry.join=x
}

the_cluster_starts() {
  start_cluster
  load_image "$IMAGE"
  load_image "$APP_IMAGE"
}

the_chart_installs_in_a_restricted_namespace() {
  follow 'Install the relays'
  prints 'violates PodSecurity' kubectl --namespace homing run plain --image "$APP_IMAGE"
}

three_pods_join_by_service_account_without_a_secret() {
  kubectl get --raw /openid/v1/jwks >jwks.json
  follow 'Trust the service accounts'
  follow 'Run workers'
  prints '^3$' agents get deployment worker -o 'jsonpath={.status.readyReplicas}'
  [[ -z $(agents get secrets -o name) ]]
  fails grep -q homingfleet <(agents get deployment worker -o yaml)
}

a_client_calls_them_by_tag() {
  follow 'Run an agent with a permanent address'
  patiently has_ready_workers 3
  follow 'Call the workers' | grep '^worker-'
  patiently reaches_every_worker
  planner wait direct tag:worker
}

reaches_every_worker() {
  # shellcheck disable=SC2016 # the container's shell expands these
  diff <(planner_app sh -c 'for _ in $(seq 12); do wget -qO- "$0"; done' "$gateway/@tag:worker/web/" | sort -u) \
    <(agents get pods --selector app=worker -o name | cut -d/ -f2 | sort)
}

address_discovery_works_through_the_service() {
  patiently prints "$(pod_ip agents planner-0):" planner netcheck
}

pods_serve_metrics_and_are_healthy() {
  prints '^homing_fleet_member\{fleet="research"\} 1' curl -fsS "http://$(pod_ip agents planner-0):7401/metrics"
  prints '^homing_relay_lag_seconds' curl -fsS "http://$(pod_ip homing homing-relay-0):7401/metrics"
  planner doctor
  agents exec deployment/worker -c homing -- homing doctor
  relay 1 doctor
}

restart_workers() {
  local old
  old=$(agents get pods --selector app=worker -o name)
  agents rollout restart deployment/worker
  agents rollout status deployment/worker --timeout 10m
  xargs kubectl --namespace agents wait --for delete --timeout 5m <<<"$old"
}

a_rolling_restart_fails_no_request() {
  fails_no_request restart_workers
  (($(sort -u "$work/answers" | wc -l) == 6))
  # The old members have left the list.
  patiently has_ready_workers 3
}

a_stateful_sets_pod_keeps_its_address() {
  local address ip
  address=$(planner info --json | jq -er .address) ip=$(pod_ip agents planner-0)
  agents delete pod planner-0
  patiently agents wait --for condition=Ready pod/planner-0
  [[ $(pod_ip agents planner-0) != "$ip" ]]
  prints "$address" planner info
  patiently reaches_every_worker
}

a_pod_with_another_service_account_is_refused() {
  agents create serviceaccount other
  agents get deployment worker -o json | jq '{apiVersion: "v1", kind: "Pod", metadata: {name: "worker-other"},
    spec: (.spec.template.spec | .serviceAccountName = "other" | del(.serviceAccount))}' | agents create -f -
  patiently prints 'serviceaccount:agents:other' agents logs worker-other -c homing
  prints '^Pending$' agents get pod worker-other -o 'jsonpath={.status.phase}'
  [[ $(planner fleet members) != *worker-other* ]]
  agents delete pod worker-other
}

an_upgrade_keeps_the_relays_urls_and_fails_no_request() {
  local urls
  urls=$(relay_urls)
  homing fleet delegate second --confirm-only --tag worker,planner,registry --to second.key
  kubectl --namespace homing delete secret delegate
  kubectl --namespace homing create secret generic delegate --from-file=key=second.key
  fails_no_request upgrade --set 'relay.env[0].name=HOMING_DRAIN_GRACE,relay.env[0].value=20s'
  for index in 0 1; do prints 20s relay "$index" config get drain.grace; done
  [[ $urls == *sha256=* && $(relay_urls) == "$urls" ]]
  # The relays admit a pod with their new key.
  agents scale deployment/worker --replicas 4
  patiently has_ready_workers 4
}

the_registry_joins_and_lists_the_fleet() {
  follow 'Add a registry'
  patiently prints '"name":"planner-0"' \
    planner_app wget -qO- "http://homing-registry.homing:7400/v1/entities?fleet=$(homing fleet show -o name)"
}

a_public_relay_serves_the_certificate_in_a_secret() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key -out tls.crt \
    -subj /CN=relay -addext subjectAltName=DNS:relay-0.example.net
  kubectl --namespace homing create secret tls public --cert tls.crt --key tls.key
  awk '/^```$/ { in_block = 0 } in_block; /^```yaml$/ { in_block = 1 }' "$checkout/docs/guides/kubernetes.md" |
    helm install public "$chart" --namespace homing --values - --set "image.repository=${IMAGE%:*}" \
      --set "relay.replicas=1,relay.tlsSecret=public,fleet.id=$(homing fleet show -o name)"
  # Nothing here provides a balancer, so the test uses the Service's own address.
  patiently curl -fsS --max-time 5 --cacert tls.crt https://relay-0.example.net/ping --resolve \
    "relay-0.example.net:443:$(kubectl --namespace homing get service public-relay-0 -o 'jsonpath={.spec.clusterIP}')"
  prints '"https://relay-0.example.net/(#quic=7842)?"' \
    kubectl --namespace homing exec public-relay-0 -- homing info --json
  helm uninstall public --namespace homing
}

no_container_has_crashed() {
  kubectl get pods --all-namespaces -o json | jq -e '[.. | .restartCount? // empty] | add == 0'
}

describe_failure() {
  local namespace pod
  kubectl get pods --all-namespaces -o wide
  kubectl get events --all-namespaces --field-selector type=Warning | tail -n 20
  kubectl get pods --all-namespaces --no-headers | while read -r namespace pod _; do
    kubectl --namespace "$namespace" logs "$pod" --all-containers --prefix --tail 8
  done
}

check_tools
enter_namespaces "$@"
shield_machine
mkdir "$work/guide"
cd "$work/guide"
ln -s "$checkout/packaging" .
tar -xzf "$packages/homing-rootfs-$(podman info --format '{{.Host.Arch}}').tar.gz" -C "$work" ./usr/bin/homing
PATH=$work/usr/bin:$PATH
# The chart's default tag must be this version.
IMAGE=localhost/homing:$(homing --version | cut -d' ' -f2) APP_IMAGE=localhost/app:test
export IMAGE APP_IMAGE
build_images >/dev/null

run podman_keeps_the_address_on_a_volume the_chart_refuses_values_that_cannot_work
independent_failures=$failed
# Each of these needs what the previous ones have set up.
for name in the_cluster_starts the_chart_installs_in_a_restricted_namespace \
  three_pods_join_by_service_account_without_a_secret a_client_calls_them_by_tag; do
  ((failed > independent_failures)) || run "$name"
done
((failed > independent_failures)) || run address_discovery_works_through_the_service \
  pods_serve_metrics_and_are_healthy a_rolling_restart_fails_no_request a_stateful_sets_pod_keeps_its_address \
  a_pod_with_another_service_account_is_refused an_upgrade_keeps_the_relays_urls_and_fails_no_request \
  the_registry_joins_and_lists_the_fleet a_public_relay_serves_the_certificate_in_a_secret no_container_has_crashed
((failed == independent_failures)) || describe_failure || true
"${@:2}" || true
finish
