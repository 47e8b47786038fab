# Functions that start.sh and action.sh share.
# shellcheck shell=sh
me=$BERTH_ALLOC_INDEX

log() { echo "$*" >&2; }
store() { sh /local/store.sh "$@"; }
replicas() { cat /local/replicas; }
others() { seq 0 $(($(replicas) - 1)) | grep -vx "$me" || true; }
peer_url() { echo "https://m$1.$MEMBERS:$BERTH_PORT_PEER"; }

# ctl INDEX ARG... runs etcdctl as root against one member.
ctl() (
	host=m$1.$MEMBERS
	if [ "$1" = "$me" ]; then host=127.0.0.1; else getent hosts "$host" >/dev/null || exit 1; fi
	shift
	ETCDCTL_USER=root:$(cat "${password_file:-/secrets/password}") \
		exec etcdctl --dial-timeout 10s --command-timeout 10s --endpoints "http://$host:$BERTH_PORT_CLIENT" "$@"
)

# in_quorum INDEX succeeds if the member serves a linearizable read. Learners do not.
in_quorum() { ctl "$1" get health >/dev/null 2>&1; }

# set_password makes the secret the password of root. That needs the previous one, so the volume keeps a copy.
# shellcheck disable=SC2030,SC2031 # only the change itself uses the previous password
set_password() (
	umask 077
	cp /secrets/password "/secrets/password.$$" # the secret may change again meanwhile
	trap 'rm "/secrets/password.$$"' EXIT
	password_file=/secrets/password.$$
	if ! in_quorum "$me"; then
		# etcdctl would set only the first word, which no member knows.
		case $(cat "$password_file") in '' | *[[:space:]]*)
			log "The secret password is empty or contains white space. Store another one."
			exit 1
			;;
		esac
		if [ ! -s /data/password ] && ctl "$me" get health 2>&1 | grep -q 'authentication failed'; then
			log "The data has another password. Store that in the variable $BERTH_JOB_NAME/password."
		fi
		[ -s /data/password ] && ! cmp -s /data/password "$password_file" || exit 1
		(password_file=/data/password && ctl "$me" user passwd root --interactive=false) <"$password_file" || exit 1
	fi
	cmp -s /data/password "$password_file" || { cp "$password_file" /data/password.new && sync /data/password.new && mv /data/password.new /data/password; } || true
)
