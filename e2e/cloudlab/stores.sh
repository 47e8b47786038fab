# Steps that the tests of replicated stores share. Each needs a running writer.
# shellcheck shell=bash
# shellcheck source=e2e/cloudlab/packs.sh
. "$(dirname "${BASH_SOURCE[0]}")/packs.sh"

allocs_of() { instances "$1-members" | cut -d ' ' -f 6 | sort; }

# settled NAME COUNT waits until all members are ready and the store accepts writes.
settled() {
	until_true ready "$1" "$2"
	acknowledged_more 10
}

# roll NAME VARIABLE=VALUE upgrades three members with a setting that restarts them.
roll() {
	local before
	say "Rolling upgrade: $2"
	before=$(allocs_of "$1")
	show berth pack upgrade "$1" -set "$2"
	settled "$1" 3
	omits "$before" allocs_of "$1" || fail 'the upgrade did not replace every member'
}

# scale NAME COUNT fails if it restarts member 0.
scale() {
	local before
	say "Scale to $2"
	before=$(member_alloc "$1" 0)
	show berth pack upgrade "$1" -set replicas="$2"
	settled "$1" "$2"
	[ "$(member_alloc "$1" 0)" = "$before" ] || fail 'scaling replaced member 0'
}

# lose_volume NAME deletes the data of member 0, which must rejoin and not create a second cluster.
lose_volume() {
	local alloc
	say 'Member 0 loses its data'
	alloc=$(member_alloc "$1" 0)
	until_true berth alloc exec "$alloc" true
	berth alloc exec "$alloc" sh -c 'mkdir /data/.lost && mv /data/[!l]* /data/.lost'
	berth alloc signal -s KILL "$alloc"
	until_true berth alloc exec "$alloc" sh -c 'test -d /data/db && sh /local/action.sh is-ready'
	settled "$1" 3
}

# power_cut NAME CHECK... crashes all hosts. The services are out of date until CHECK succeeds.
power_cut() {
	say 'All members crash and restart'
	restart_all
	until_true "${@:2}"
	settled "$1" 3
}

# refuses COMMAND... fails the test if the command succeeds.
refuses() { if "$@" >/dev/null 2>&1; then fail "unexpected success: $*"; fi; }
