#!/bin/sh
# Runs an action in the task apiserver.
set -eu
# shellcheck source=/dev/null
. /local/pki.sh
cd "$(mktemp -d /secrets/action.XXXXXX)"
trap 'rm -r "$PWD"' EXIT

kubectl() { /local/kubectl --kubeconfig /secrets/kubeconfig "$@"; }
fail() { echo "$*" >&2 && exit 1; }
minor() { echo "$1" | cut -d . -f 2; }

# surplus COUNT prints the nodes of the VMs with an index of COUNT or more.
surplus() {
	nodes=$(kubectl get nodes -o name)
	echo "$nodes" | awk -F "^node/$CLUSTER-worker-" -v count="$1" '$2 ~ /^[0-9]+$/ && $2 + 0 >= count'
}

# prepare WORKERS VERSION RELEASE
prepare() {
	case $(($(minor "$2") - $(minor "$VERSION"))) in
	0 | 1) ;;
	*) fail "Cannot change Kubernetes $VERSION to $2: an upgrade must keep the minor version or use the next one." ;;
	esac
	[ "$2" = "$VERSION" ] || curl -fsSIL --max-time 60 -o /dev/null "$3/kube-apiserver" ||
		fail "Cannot download $3/kube-apiserver. Check kubernetes_version and release_url."
	# Without any worker, pods have nowhere to go, and a disruption budget would block the drain.
	[ "$1" != 0 ] || return 0
	nodes=$(surplus "$1")
	[ -n "$nodes" ] || return 0
	# shellcheck disable=SC2086 # one argument per node
	kubectl drain --ignore-daemonsets --delete-emptydir-data --timeout 10m $nodes || {
		kubectl uncordon $nodes
		fail "Cannot drain the surplus workers. Move or delete the pods that kubectl names, then repeat the upgrade."
	}
}

case $1 in
kubeconfig)
	issue /secrets/ca user "/CN=$PARAM_USER/O=berth:admins" "$PARAM_DAYS"
	print_kubeconfig user "${PARAM_SERVER:-${ENDPOINT:-$BERTH_IP_API}:$ENDPOINT_PORT}"
	;;
join-script)
	id=$(openssl rand -hex 3) secret=$(openssl rand -hex 8)
	bootstrap_token "$id" "$secret" "$(date -u -d "+$PARAM_HOURS hours" +%FT%TZ)" | kubectl create -f - >/dev/null
	cat /local/worker-settings
	printf "TOKEN='%s'\nCA='%s'\n" "$id.$secret" "$(base64 -w 0 /secrets/ca.crt)"
	cat /local/worker.sh
	;;
prepare) prepare "$2" "$3" "$4" ;;
prune)
	nodes=$(surplus "$2")
	for node in $nodes; do kubectl delete "$node"; done
	;;
esac
