# Redis passes the conformance checks, with redis-cli. With replicas, a record counts once WAIT has confirmed it.
# hosts: 3
# pack: redis
# needs: ovn-northd restic openssl
# shellcheck shell=bash disable=SC2034 source=e2e/cloudlab/conformance.sh
. "$(dirname "$0")/../../cloudlab/conformance.sh"

pack=redis service=-rw tls_port=6479 values=(-set size=512MiB -set fsync=always)

# shellcheck disable=SC2016 # expanded in the client
cli() { client env REDISCLI_AUTH="$(password "$1")" sh -c 'printf "$1" | timeout 10 redis-cli -h "$0" 2>&1' "$(endpoint "$1")" "$2"; }
put() {
	local replicas=$((members / 2))
	[ "$1" != copy ] || replicas=0
	cli "$1" "SADD records $2\nWAIT $replicas 5000\n" | paste -sd ' ' | grep -x "[01] [$replicas-9]"
}
# The filesystem preallocates space at the end of the log.
# shellcheck disable=SC2016 # expanded in the client
put_bulk() { client env REDISCLI_AUTH="$(password "$1")" sh -c 'head -c 8M /dev/zero | timeout 10 redis-cli -e -h "$0" -x set bulk' "$(endpoint "$1")"; }
records() {
	local out
	out=$(cli "$1" 'SMEMBERS records\n') && ! grep '[^0-9]' <<<"$out" >&2 && echo "$out"
}

step_special() {
	note 'A password with quotes in the variable takes effect'
	local old
	old=$(password db)
	echo 'a "b" \c' >"$LAB/db.password"
	berth var put db/password value="$(password db)"
	write db
	berth var put db/password value="$old"
	echo "$old" >"$LAB/db.password"
	write db
	intact db
}

# Replicas that have restarted may be outdated, so an operator must choose one if the lost member was the primary.
start_without_member() {
	berth pack start db -wait 0
	until_true eval 'all_ready || prints "run the action promote" berth pack status db'
	all_ready || until_true berth pack run db promote -member 1 -yes
	until_true all_ready
}

conform
