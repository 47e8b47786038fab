# Functions that start.sh and action.sh share.
# shellcheck shell=sh
me=$BERTH_ALLOC_INDEX

log() { echo "$*" >&2; }
replicas() { cat /local/replicas; }
others() { seq 0 $(($(replicas) - 1)) | grep -vx "$me" || true; }
peer_url() { echo "https://m$1.$MEMBERS:$BERTH_PORT_PEER"; }

# ctl INDEX ARG... runs etcdctl as root against one member.
ctl() (
	host=m$1.$MEMBERS
	if [ "$1" = "$me" ]; then host=127.0.0.1; else getent hosts "$host" >/dev/null || exit 1; fi
	shift
	ETCDCTL_USER=root:$(cat /secrets/password) \
		exec etcdctl --dial-timeout 10s --command-timeout 10s --endpoints "http://$host:$BERTH_PORT_CLIENT" "$@"
)

# in_quorum INDEX succeeds if the member serves a linearizable read. Learners do not.
in_quorum() { ctl "$1" get health >/dev/null 2>&1; }
