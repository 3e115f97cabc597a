# shellcheck shell=bash
# A disposable Kubernetes cluster of one node, with Services and DNS. Its files are kept in memory,
# its network has no way out, and it cannot change the settings of the machine.

node_ip=10.77.0.1

check_tools() {
  local tool
  ((EUID == 0)) || { echo "the cluster needs root" >&2 && exit 2; }
  for tool in etcd kubeadm kube-{apiserver,controller-manager,scheduler,proxy} kubelet kubectl coredns helm \
    containerd ctr runc podman /usr/lib/cni/ptp busybox ip nft jq curl openssl envsubst; do
    type -P "$tool" >/dev/null || { echo "$tool is missing; CONTRIBUTING.md lists the tools" >&2 && exit 2; }
  done
}

# Runs the calling script again in new namespaces and a new cgroup, all of which end with it.
enter_namespaces() {
  local hierarchy
  [[ -n ${CLUSTER_CGROUP:-} ]] && return
  hierarchy=$(findmnt --first-only --noheadings --types cgroup2 --output TARGET)
  CLUSTER_CGROUP=$(mktemp -d "$hierarchy$(sed -n 's/^0:://p' /proc/self/cgroup)/homing-cluster.XXXXXX")
  export CLUSTER_CGROUP
  trap 'echo 1 >"$CLUSTER_CGROUP/cgroup.kill"; eventually find "$CLUSTER_CGROUP" -type d -delete' EXIT
  # shellcheck disable=SC2016 # the inner shell expands these
  timeout --foreground -s KILL 60m unshare --mount --net --pid --uts --ipc --fork --kill-child --mount-proc \
    sh -c 'echo 0 >"$CLUSTER_CGROUP/cgroup.procs" && exec unshare --cgroup bash "$@"' - "$0" "$@" <&0 &
  wait $!
  exit
}

# Hides whatever the container tools would write to, and makes the kernel's settings read-only.
shield_machine() {
  local dir setting
  for dir in /run /var/lib /var/log /var/cache /var/tmp /dev/shm; do
    mount -t tmpfs -o mode=755 tmpfs "$dir"
  done
  work=/run/test
  mkdir -p "$work"/{logs,tmp,sysctl}
  export HOME=$work TMPDIR=$work/tmp KUBECONFIG=$work/super-admin.conf
  unset "${!XDG_@}" "${!HELM_@}" {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
  mount -t sysfs -o ro sysfs /sys
  mount -t cgroup2 cgroup2 /sys/fs/cgroup
  mount --bind /dev/null /dev/kmsg
  mount --bind /proc/sys /proc/sys
  mount --bind /proc/sys/net /proc/sys/net
  mount -o remount,bind,ro /proc/sys
  # The kubelet refuses to start unless it reads these values.
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    echo "${setting#*=}" >"$work/sysctl/${setting//\//.}"
    mount --bind "$work/sysctl/${setting//\//.}" "/proc/sys/${setting%=*}"
  done
  mount --make-rshared /
  hostname node
  ip link set lo up
}

podman() {
  command podman --runtime runc --cgroup-manager cgroupfs --events-backend file \
    --storage-driver overlay --network-config-dir "$work/podman-networks" "$@"
}

# Works like `eventually`, for commands that are too costly to repeat ten times a second.
patiently() {
  local deadline=$((SECONDS + 300))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < deadline)) || { "$@"; return; }
    sleep 1
  done
}

background() { "$@" >"$work/logs/$1.log" 2>&1 </dev/null 3>&- & }

# Builds an image of a directory and BusyBox, which runs a command until SIGTERM.
busybox_image() { # busybox_image NAME DIR COMMAND
  local applet
  install -D "$(command -v busybox)" "$2/bin/busybox"
  for applet in $(busybox --list | grep -vx busybox); do ln -s busybox "$2/bin/$applet"; done
  printf 'FROM scratch\nCOPY . /\nCMD ["/bin/sh", "-c", "trap exit TERM; %s & wait"]\n' "$3" >"$2/Containerfile"
  podman build --quiet --tag "$1" "$2"
}

load_image() { podman save "$1" | ctr --namespace k8s.io images import -; }

start_cluster() {
  ip link add node0 type bridge
  ip address add "$node_ip/24" dev node0
  ip link set node0 up
  ip route add default dev node0
  start_control_plane
  start_node
  patiently kubectl wait --for condition=Ready node/node
  add_volumes 6
}

start_control_plane() {
  local pki=$work/pki etcd=http://127.0.0.1:2379
  local cluster=(--kubernetes-version "$(kubeadm version -o short)" --cert-dir "$pki"
    --apiserver-advertise-address "$node_ip")
  kubeadm init phase certs all "${cluster[@]}"
  kubeadm init phase kubeconfig super-admin "${cluster[@]}" --kubeconfig-dir "$work"
  background etcd --data-dir "$work/etcd" --listen-client-urls "$etcd" --advertise-client-urls "$etcd" \
    --listen-peer-urls http://127.0.0.1:2380
  background kube-apiserver --etcd-servers "$etcd" --advertise-address "$node_ip" \
    --service-cluster-ip-range 10.96.0.0/12 --authorization-mode RBAC --client-ca-file "$pki/ca.crt" \
    --tls-cert-file "$pki/apiserver.crt" --tls-private-key-file "$pki/apiserver.key" \
    --kubelet-client-certificate "$pki/apiserver-kubelet-client.crt" \
    --kubelet-client-key "$pki/apiserver-kubelet-client.key" --kubelet-preferred-address-types InternalIP \
    --service-account-issuer https://kubernetes.default.svc.cluster.local \
    --service-account-key-file "$pki/sa.pub" --service-account-signing-key-file "$pki/sa.key"
  patiently kubectl get --raw /readyz
  local client=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0)
  background kube-controller-manager "${client[@]}" --service-account-private-key-file "$pki/sa.key" \
    --root-ca-file "$pki/ca.crt" --flex-volume-plugin-dir /run/volume-plugins --node-monitor-grace-period 10m
  background kube-scheduler "${client[@]}"
}

start_node() {
  mkdir /run/cni.d
  # With ptp, all traffic is routed, so Services need no filtering on a bridge.
  cat >/run/cni.d/10.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp",
  "ipam": {"type": "host-local", "subnet": "10.78.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
  cat >"$work/containerd.toml" <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:test"
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "/run/cni.d"}
END
  cat >"$work/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
authentication: {x509: {clientCAFile: $work/pki/ca.crt}, webhook: {enabled: false}, anonymous: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
oomScoreAdj: 0
protectKernelDefaults: true
makeIPTablesUtilChains: false
clusterDNS: [$node_ip]
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: /run/volume-plugins
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: "0%"}
END
  cat >"$work/Corefile" <<END
. {
  bind $node_ip
  kubernetes cluster.local {
    kubeconfig $KUBECONFIG
  }
}
END
  background containerd --config "$work/containerd.toml"
  busybox_image localhost/pause:test "$work/pause" 'sleep 1d'
  patiently ctr version
  load_image localhost/pause:test
  background kubelet --config "$work/kubelet.yaml" --kubeconfig "$KUBECONFIG" --node-ip "$node_ip"
  # The zeros keep it from setting the size and timeouts of the kernel's connection table.
  background kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode nftables --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
  background coredns -conf "$work/Corefile"
}

add_volumes() { # add_volumes COUNT: stands in for a cloud's default storage class
  local number
  for number in $(seq "$1"); do
    mkdir -p "$work/volumes/$number"
    cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$number}
spec:
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  local: {path: $work/volumes/$number}
  nodeAffinity:
    required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}
END
  done | kubectl create -f -
}
