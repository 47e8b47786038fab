# The control plane of Kubernetes passes the conformance checks, with kubectl. It has one API server, and an etcd member on each host.
# hosts: 3
# pack: kubernetes
# needs: ovn-northd restic openssl kubectl kubelet-1.33.4 kubelet-1.34.3 python3 curl
# shellcheck shell=bash disable=SC2034,SC2317 source=e2e/cloudlab/kubernetes.sh
. "$(dirname "$0")/../../cloudlab/kubernetes.sh"
# shellcheck source=e2e/cloudlab/conformance.sh
. "$(dirname "$0")/../../cloudlab/conformance.sh"

if [ -e "$LAB/dev" ]; then serve_releases 127.0.0.1; else serve_releases 192.0.2.254; fi
pack=kubernetes volume=etcd tls_port=6443 INTERVAL=2 values=(-set size=512MiB -set release_url="$release")
skip[rotate]='clients have certificates instead of a password, and the CA cannot be rotated'
skip[upgrade]="a project's limits refuse version 1.0.0, so kubernetes_release.sh upgrades it on the nodes' network"

member_field() { instances "$2-etcd-members" | awk -v field="$1" -v member="$3" '$1 == member { print $field }' | first_line; }
all_ready() { ready db-etcd "$members"; }

install() {
	show berth pack install "$2" "$1" -set etcd_members="$members" "${values[@]}" "${@:3}"
	start_client "$1"
	berth cp "$(realpath "$(command -v kubectl)")" "$(<"$LAB/client"):/local/kubectl"
	log_in "$1"
}
log_in() {
	berth pack run "$1" kubeconfig server="$(endpoint "$1")" >"$KUBECONFIG"
	berth cp "$KUBECONFIG" "$(<"$LAB/client"):/local/$1.kubeconfig"
}

# The records are Secrets, so reading them needs the encryption key.
ctl() { client /local/kubectl --kubeconfig "/local/$1.kubeconfig" --cache-dir /tmp/cache --request-timeout 20s "${@:2}"; }
put() { ctl "$1" create secret generic "record-$2" --from-literal number="$2"; }
records() { ctl "$1" get secrets -o 'go-template={{range .items}}{{base64decode .data.number}}{{"\n"}}{{end}}'; }

# See etcd_conformance.sh.
flush() {
	# shellcheck disable=SC2016 # expanded in the member
	berth alloc exec "$(member_alloc "$1" 0)" sh -ec 'cd /secrets
		export ETCDCTL_CACERT=etcd-ca.crt ETCDCTL_CERT=member.crt ETCDCTL_KEY=member.key ETCDCTL_ENDPOINTS=https://$NAME:$BERTH_PORT_CLIENT
		etcdctl get health; etcdctl snapshot save /tmp/snapshot; rm /tmp/snapshot'
}

step_write() {
	intact db
	refused 401 client curl -fsSk -H 'Authorization: Bearer wrong' "https://$(endpoint db):6443/api/v1/secrets"
}

# kubernetes.sh cuts off a host with one of two API servers.
step_fail() {
	put_db() { put db "$1"; }
	start_writer put_db
	acknowledged_more 3
	show berth alloc signal -s KILL "$(member_alloc db 0)"
	acknowledged_more 5
	stop_writer
	until_true all_ready
	intact db
}

step_special() {
	note "Clients reach etcd's metrics, and not its data"
	prints '^etcd_server_has_leader 1' client curl -fsS "http://db-metrics.$BERTH_NAMESPACE.berth:12392/metrics"
	for port in 12390 12391; do ! connects "$(member_address db 0)" $port || fail "a client reaches etcd's port $port"; done
}

step_fill() {
	refused 'No space left' berth alloc exec "$(member_alloc db 0)" sh -c 'cat /dev/zero >/data/filler'
	client truncate -s 1000000 /tmp/bulk
	overflows() {
		ctl db create configmap "bulk-$RANDOM" --from-file /tmp/bulk
		omits '^0 true' instances db-etcd
	}
	INTERVAL=0 until_true overflows
	! put_next db || echo "$record $(now)" >>"$LAB/acknowledged"
	show berth pack upgrade db -set size=2GiB
	write db
	intact db
	until_true berth alloc exec "$(member_alloc db 0)" rm /data/filler
}

# The API server selects a certificate by the name that the client sends.
handshake() {
	local name=${2:-$(endpoint db)}
	berth cp "$1" "$(<"$LAB/client"):/local/ca.pem"
	client openssl s_client -brief -x509_strict -verify_return_error -CAfile /local/ca.pem -connect "$(endpoint db):6443" -servername "$name" -verify_hostname "$name" </dev/null
}

step_restore_elsewhere() {
	write db
	back_up db
	note "The copy waits for the original's encryption key"
	show berth pack install "$(source_of_pack)" copy "${values[@]}" "${backup_values[@]}" -set restore_from=db -wait 0
	until_true prints 'another encryption key' berth pack status copy
	berth var put copy/encryption-key value="$(berth job exec copy-etcd cat /data/encryption-key)"
	until_true ready copy 1
	log_in copy
	intact copy
	until_true put copy 888888
	lacks db 888888 || fail 'the copy writes to the original'
	berth pack uninstall copy -yes -delete-data >/dev/null
}

conform
