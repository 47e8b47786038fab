# Memcached passes the conformance checks, with pymemcache.
# hosts: 3
# pack: memcached
# image: memcached
# image: python3-pymemcache
# needs: ovn-northd restic openssl
# shellcheck shell=bash disable=SC2016,SC2034,SC2317 source=e2e/cloudlab/conformance.sh
. "$(dirname "$0")/../../cloudlab/conformance.sh"

pack=memcached reverts=1 tls_port=11311 metric='^memcached_curr_items [1-9]' client_packages=python3-pymemcache values=(-set size=512MiB -set memory=100MiB) backup_values=()
for step in restore_elsewhere lose_all interrupt_restore start_empty; do skip[$step]='a cache has no backups, and may start empty'; done

cache() { python_client memcached.py "$(seq -f "m%g.$1-members.$BERTH_NAMESPACE.berth" 0 $((members - 1)))" "$(password "$1")" "${@:2}"; }
put() { cache "$1" put "$2"; }
records() { cache "$1" get "$(<"$LAB/last-record")"; }

# emptied checks that member 0 has lost its keys, and no other member has.
emptied() {
	is_empty() { cache db get "$(<"$LAB/last-record")" | awk -v n="$members" '$1 % n == 0 { exit 1 }'; }
	until_true is_empty
	awk -v n="$members" '$1 % n' "$LAB/acknowledged" >"$LAB/kept"
	mv "$LAB/kept" "$LAB/acknowledged"
	write db
	intact db
}

step_fail() {
	note 'A rolling upgrade keeps the cache, and a crash does not bring the saved one back'
	show berth pack upgrade db -set max_connections=2000
	until_true prints '^memcached_max_connections 2000$' scrape db
	intact db
	show berth alloc signal -s KILL "$(member_alloc db 0)"
	emptied
}

[ "$members" -gt 1 ] || skip[special]='scaling needs several hosts'
step_special() {
	local first
	first=$(member_alloc db 0)
	for count in 1 "$members"; do
		show berth pack upgrade db -set replicas="$count"
		until_true ready db "$count"
	done
	[ "$(member_alloc db 0)" = "$first" ] || fail 'scaling replaced member 0'
	intact db
}

step_fill() {
	note 'A member with a full volume serves, and starts empty because it cannot save its cache'
	refused 'No space left' berth alloc exec "$(member_alloc db 0)" sh -c 'cat /dev/zero >/data/filler'
	write db
	intact db
	show berth pack upgrade db -set max_connections=3000
	emptied
	berth alloc exec "$(member_alloc db 0)" rm /data/filler
}

step_lose_member() {
	berth pack stop db >/dev/null
	delete_volumes 0
	show berth pack start db
	emptied
}

conform
