#!/bin/sh
# Runs the cloud controllers, or one of their actions.
set -eu
cd /secrets

# request PATH repeats a request until the controllers have finished it, and prints their progress.
request() {
	shown=''
	while :; do
		reply=$(curl -s --max-time 300 -X POST --unix-socket actions.sock -w '\n%{http_code}' "http://localhost/$1") || reply=$(printf 'waiting for the controllers\n202')
		text=$(echo "$reply" | sed '$d')
		case $(echo "$reply" | tail -n 1) in
		200) return ;;
		202) [ "$text" = "$shown" ] || echo "$text" ;;
		*) echo "$text" >&2 && exit 1 ;;
		esac
		shown=$text
		sleep 5
	done
}

case $1 in
run)
	# shellcheck source=/dev/null
	. /local/pki.sh
	derive_ca ca-key ca
	issue ca client /CN=berth-kubernetes/O=system:masters 3650
	print_kubeconfig client "$SERVER" >kubeconfig
	install /upload/driver /local/berth-kubernetes # an upload is not executable
	exec /local/berth-kubernetes controller /local/config.json credentials.json kubeconfig
	;;
replace)
	request "replace/$PARAM_NODE"
	request wait
	;;
*) request "$1" ;;
esac
