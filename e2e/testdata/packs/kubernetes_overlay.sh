# The pods of two workers of a node pool exchange full-sized packets, on a network that drops pods' addresses.
# Network namespaces stand in for the workers, and a file for the API server.
# needs: jq iptables busybox /usr/lib/cni/bridge
# shellcheck shell=bash disable=SC2016 source=e2e/cloudlab/packs.sh
. "$(dirname "$0")/../../cloudlab/packs.sh"
inside() { ip netns exec "$@"; }

jq -n '{items: [1, 2] | map({metadata: {name: "w\(.)"}, spec: {podCIDR: "10.244.\(.).0/24"}, status: {addresses: [{type: "InternalIP", address: "10.64.0.\(.)"}]}})}' >"$LAB/nodes"
printf '#!/bin/sh\ncat %s\n' "$LAB/nodes" | install /dev/stdin "$LAB/bin/curl"
for name in w1 w2 pod1 pod2; do ip netns add $name; done
ip link add eth0 netns w1 type veth peer name eth0 netns w2
for n in 1 2; do
	dir=$LAB/w$n
	mkdir -p "$dir"/{kubernetes,cni/net.d}
	ip -n w$n link set eth0 mtu 1442 up
	ip -n w$n address add 10.64.0.$n/24 dev eth0
	ip -n w$n route add default via 10.64.0.254
	for chain in INPUT FORWARD; do inside w$n iptables -w -A $chain -i eth0 ! -s 10.64.0.0/24 -j DROP; done
	echo "SERVER=none POD_CIDR=10.244.0.0/16 NODE=w$n" >"$dir/kubernetes/settings"
	sed -n "/^cat .*overlay.sh/,/^END/{s|/etc/|$dir/|g; s/^\t//p}" "$examples/../../internal/packs/pack/catalogue/kubernetes/files/pool.sh" >"$dir/overlay.sh"
	inside w$n sh "$dir/overlay.sh" &
	output_of jq --arg dir "$dir" '.plugins[0] + {cniVersion, name} | .ipam.dataDir = $dir' "$dir/cni/net.d/99-berth.conflist" |
		CNI_COMMAND=ADD CNI_CONTAINERID=pod CNI_NETNS=/run/netns/pod$n CNI_IFNAME=eth0 CNI_PATH=/usr/lib/cni inside w$n /usr/lib/cni/bridge >/dev/null
done

seq 100000 >"$LAB/w2/long"
inside pod2 busybox httpd -p 8080 -h "$LAB/w2"
for client in pod1 w1; do
	output_of inside $client timeout 20 busybox wget -Y off -qO - http://10.244.2.2:8080/long | cmp - "$LAB/w2/long"
	note "$client reaches the other worker's pod"
done
