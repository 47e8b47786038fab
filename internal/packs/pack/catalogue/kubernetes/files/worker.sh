# Makes a Debian host a worker, and returns when its node is ready. The settings precede this text.
# shellcheck shell=sh disable=SC2153
set -eu
umask 022

install_packages() {
	for program in containerd runc iptables ip curl jq /usr/lib/cni/bridge; do
		command -v $program >/dev/null && continue
		for _ in $(seq 20); do # after a boot, automatic updates can hold apt's locks
			apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends \
				containerd runc containernetworking-plugins iptables iproute2 ca-certificates curl jq && return
			sleep 15
		done
		return 1
	done
}

# download NAME CHECKSUM
download() {
	curl -fsSL --retry 10 --retry-all-errors -o "/usr/local/bin/$1.new" "$RELEASE/$1"
	[ -z "$2" ] || echo "$2  /usr/local/bin/$1.new" | sha256sum -c --quiet
	chmod +x "/usr/local/bin/$1.new"
	mv "/usr/local/bin/$1.new" "/usr/local/bin/$1"
}

# discover_ca sets CA from an unverified connection, if its digest shows that the server knows the token.
discover_ca() {
	info=$(curl -fsSk --max-time 20 "$SERVER/api/v1/namespaces/kube-public/configmaps/berth-ca") || return
	CA=$(echo "$info" | jq -r .data.ca)
	[ "$(printf '%s %s' "$CA" "$TOKEN" | sha256sum | cut -c 1-64)" = "$(echo "$info" | jq -r .data.digest)" ] ||
		{ echo "$SERVER does not know the token" >&2 && false; }
}

# A kubelet must not be newer than the API server, which an upgrade replaces concurrently.
server_is_current() {
	minor=$(curl -fsS --max-time 20 --cacert ca.crt "$SERVER/version" | jq -r .gitVersion | cut -d . -f 2)
	[ -n "$minor" ] && [ "$minor" -ge "$(echo "$VERSION" | cut -d . -f 2)" ]
}

configure() {
	printf 'overlay\nbr_netfilter\n' >/etc/modules-load.d/kubernetes.conf
	modprobe -a overlay br_netfilter
	echo 'net.ipv4.ip_forward = 1' >/etc/sysctl.d/kubernetes.conf
	echo 1 >/proc/sys/net/ipv4/ip_forward
	cat >/etc/containerd/config.toml <<-END
		version = 2
		[plugins."io.containerd.grpc.v1.cri"]
		sandbox_image = "$PAUSE_IMAGE"
		cni.bin_dir = "/usr/lib/cni"
		registry.config_path = "/etc/containerd/certs.d"
		containerd.runtimes.runc.runtime_type = "io.containerd.runc.v2"
		containerd.runtimes.runc.options.SystemdCgroup = true
	END
	(umask 077 && cat >bootstrap.conf) <<-END
		apiVersion: v1
		kind: Config
		current-context: default
		contexts: [{name: default, context: {cluster: default, user: default}}]
		clusters: [{name: default, cluster: {server: "$SERVER", certificate-authority: /etc/kubernetes/ca.crt}}]
		users: [{name: default, user: {token: "$TOKEN"}}]
	END
	# Pods cannot use systemd-resolved's loopback address.
	resolver=/run/systemd/resolve/resolv.conf
	[ -e $resolver ] || resolver=/etc/resolv.conf
	# unattended-upgrades limits the delay of a shutdown to 30 s, and a longer grace period would be disabled.
	cat >kubelet.yaml <<-END
		apiVersion: kubelet.config.k8s.io/v1beta1
		kind: KubeletConfiguration
		authentication: {x509: {clientCAFile: /etc/kubernetes/ca.crt}}
		cgroupDriver: systemd
		clusterDNS: ["$DNS"]
		clusterDomain: cluster.local
		failSwapOn: false
		resolvConf: $resolver
		rotateCertificates: true
		shutdownGracePeriod: 30s
	END
	echo "SERVER='$SERVER' POD_CIDR='$POD_CIDR' NODE='$node'" >settings
}

# The pod network: a bridge on each node, and a route to each other node's pods.
write_pod_network() {
	cat >pod-network.sh <<-'END'
		set -eu
		. /etc/kubernetes/settings
		masquerade="POSTROUTING -s $POD_CIDR ! -d $POD_CIDR -j MASQUERADE"
		iptables -w -t nat -C $masquerade 2>/dev/null || iptables -w -t nat -A $masquerade
		while :; do
			nodes=$(curl -fsS --max-time 20 --cacert ca.crt --cert /var/lib/kubelet/pki/kubelet-client-current.pem "$SERVER/api/v1/nodes?resourceVersion=0")
			echo "$nodes" | jq -r '.items[] | select(.spec.podCIDR) |
				[.metadata.name, .spec.podCIDR, first(.status.addresses[]? | select(.type == "InternalIP").address)] | @tsv' |
				while read -r name subnet address; do
					if [ "$name" != "$NODE" ]; then
						ip route replace "$subnet" via "$address" || true
					elif ! grep -qsF "\"$subnet\"" /etc/cni/net.d/99-berth.conflist; then
						jq -n --arg subnet "$subnet" '{cniVersion: "1.0.0", name: "pods", plugins: [
							{type: "bridge", bridge: "cni0", isDefaultGateway: true, hairpinMode: true, ipam: {type: "host-local", subnet: $subnet}},
							{type: "portmap", capabilities: {portMappings: true}}]}' >/etc/cni/net.d/berth.new
						# containerd 1.6 ignores a file that is moved in from another directory.
						mv /etc/cni/net.d/berth.new /etc/cni/net.d/99-berth.conflist
					fi
				done
			sleep 10
		done
	END
}

# unit NAME COMMAND...
unit() {
	name=$1
	shift
	cat >"/etc/systemd/system/$name.service" <<-END
		[Unit]
		After=containerd.service
		StartLimitIntervalSec=0
		[Service]
		WorkingDirectory=/etc/kubernetes
		ExecStart=$*
		Restart=always
		RestartSec=5
		[Install]
		WantedBy=multi-user.target
	END
}

# A node that an earlier VM left is ready too, so the boot ID must match.
node_is_ready() {
	curl -fs --max-time 20 --cacert ca.crt --cert /var/lib/kubelet/pki/kubelet-client-current.pem "$SERVER/api/v1/nodes/$node" |
		jq -r '.status | select(any(.conditions[]?; .type == "Ready" and .status == "True")).nodeInfo.bootID' |
		grep -qxFf /proc/sys/kernel/random/boot_id
}

node=$(uname -n | tr '[:upper:]' '[:lower:]')
install_packages
mkdir -p /etc/kubernetes /etc/containerd /etc/cni/net.d /etc/modules-load.d /etc/sysctl.d /usr/local/bin
cd /etc/kubernetes
download kubelet "$KUBELET_SHA256"
download kube-proxy "$PROXY_SHA256"
[ -n "$CA" ] || until discover_ca; do sleep 5; done
echo "$CA" | base64 -d >ca.crt
until server_is_current; do echo "Waiting for Kubernetes $VERSION at $SERVER" && sleep 5; done
configure
write_pod_network
unit kubelet /usr/local/bin/kubelet --config kubelet.yaml --bootstrap-kubeconfig bootstrap.conf --kubeconfig /etc/kubernetes/kubelet.conf
unit kube-proxy /usr/local/bin/kube-proxy --kubeconfig kubelet.conf --cluster-cidr "$POD_CIDR"
unit pod-network /bin/sh pod-network.sh
systemctl enable containerd kubelet kube-proxy pod-network
systemctl restart containerd kubelet
until [ -e kubelet.conf ] && [ -e /var/lib/kubelet/pki/kubelet-client-current.pem ]; do sleep 2; done
systemctl restart kube-proxy pod-network
until node_is_ready; do sleep 5; done
echo "The node $node is ready."
