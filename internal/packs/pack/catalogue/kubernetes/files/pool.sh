# Adds the CSI driver, labels and an overlay network to a worker of a node pool. worker.sh follows this text.
# shellcheck shell=sh
set -eu
umask 022
mkdir -p /etc/kubernetes /usr/local/bin

# override UNIT COMMAND... replaces the command of one of worker.sh's units.
override() {
	mkdir -p "/etc/systemd/system/$1.service.d"
	file=/etc/systemd/system/$1.service.d/pool.conf
	shift
	printf '[Service]\nExecStart=\nExecStart=%s\n' "$*" >"$file"
}
override kubelet /usr/local/bin/kubelet --config kubelet.yaml --bootstrap-kubeconfig bootstrap.conf --kubeconfig /etc/kubernetes/kubelet.conf \
	--provider-id "berth://$(uname -n)" --node-labels "$NODE_LABELS" ${NODE_TAINTS:+--register-with-taints "$NODE_TAINTS"}
override pod-network /bin/sh overlay.sh

# A tenant network drops packets with a pod's address, so they travel in VXLAN. The MAC address of a node's end derives from its subnet.
cat >/etc/kubernetes/overlay.sh <<-'END'
	set -eu
	. /etc/kubernetes/settings
	masquerade="POSTROUTING -s $POD_CIDR ! -d $POD_CIDR -j MASQUERADE"
	iptables -w -t nat -C $masquerade 2>/dev/null || iptables -w -t nat -A $masquerade
	uplink=$(ip -j route show default | jq -r '.[0].dev')
	mtu=$(($(cat "/sys/class/net/$uplink/mtu") - 50))
	mac_of() { (IFS=. && printf '02:42:%02x:%02x:%02x:%02x' ${1%/*}); }
	list_nodes() {
		list=$(curl -fsS --max-time 20 --cacert ca.crt --cert /var/lib/kubelet/pki/kubelet-client-current.pem "$SERVER/api/v1/nodes?resourceVersion=0")
		nodes=$(echo "$list" | jq -r '.items[] | select(.spec.podCIDR) | [.metadata.name, .spec.podCIDR, first(.status.addresses[]? | select(.type == "InternalIP").address)] | @tsv')
	}
	list_nodes
	until own=$(echo "$nodes" | grep "^$NODE[[:space:]]" | cut -f 2 | grep .); do
		sleep 10
		list_nodes
	done
	[ -e /sys/class/net/pods ] || ip link add pods address "$(mac_of "$own")" mtu $mtu up type vxlan id 1 dstport 8472 dev "$uplink" nolearning
	ip address replace "${own%/*}/32" dev pods
	jq -n --arg subnet "$own" --argjson mtu $mtu '{cniVersion: "1.0.0", name: "pods", plugins: [
		{type: "bridge", bridge: "cni0", mtu: $mtu, isDefaultGateway: true, hairpinMode: true, ipam: {type: "host-local", subnet: $subnet}},
		{type: "portmap", capabilities: {portMappings: true}}]}' >/etc/cni/net.d/berth.new
	mv /etc/cni/net.d/berth.new /etc/cni/net.d/99-berth.conflist
	while :; do
		[ "$nodes" = "${applied:-}" ] || echo "$nodes" | while read -r name subnet address; do
			[ "$name" != "$NODE" ] && [ -n "$address" ] || continue
			bridge fdb replace "$(mac_of "$subnet")" dev pods dst "$address" self permanent
			ip neighbour replace "${subnet%/*}" lladdr "$(mac_of "$subnet")" dev pods nud permanent
			ip route replace "$subnet" via "${subnet%/*}" dev pods onlink
		done
		applied=$nodes
		sleep 10
		list_nodes
	done
END

# The CSI driver comes from the controllers' task. Without it, the node does not join.
until command -v curl >/dev/null || { apt-get update -q && apt-get install -qy --no-install-recommends curl; }; do sleep 15; done
curl -fsS --retry 30 --retry-delay 10 --retry-all-errors -o /usr/local/bin/berth-kubernetes "$DRIVER_URL"
echo "$DRIVER_SHA256  /usr/local/bin/berth-kubernetes" | sha256sum -c --quiet
chmod +x /usr/local/bin/berth-kubernetes
cat >/etc/systemd/system/berth-csi.service <<-END
	[Unit]
	StartLimitIntervalSec=0
	[Service]
	ExecStart=/usr/local/bin/berth-kubernetes node $(uname -n)
	Restart=always
	RestartSec=5
END
printf '[Unit]\nWants=berth-csi.service\n' >>/etc/systemd/system/kubelet.service.d/pool.conf
