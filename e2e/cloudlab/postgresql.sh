# Functions for the scripts that use the pack postgresql.
# shellcheck shell=bash
# shellcheck source=e2e/cloudlab/packs.sh
. "$(dirname "${BASH_SOURCE[0]}")/packs.sh"
export PGCONNECT_TIMEOUT=5 PGUSER=app PGDATABASE=app

# psql_at NAME ADDRESS PORT STATEMENT runs a statement as the application's user of an installation.
# The timeout kills psql, which therefore never cancels the wait for a synchronous replica.
psql_at() {
	[ -s "$LAB/$1.password" ] || secret "$1/password" >"$LAB/$1.password"
	PGPASSWORD=$(<"$LAB/$1.password") in_image PACK:postgresql timeout -s KILL "${SQL_TIMEOUT:-60}" psql -X -qAt -h "$2" -p "$3" -c "$4"
}

# sql NAME STATEMENT runs a statement on the primary, or with ENDPOINT=ro on a replica.
sql() {
	local endpoint
	endpoint=$(output_of address_of "$1-${ENDPOINT:-rw}") || return
	psql_at "$1" "${endpoint% *}" "${endpoint#* }" "$2"
}

# The functions below use the installation "orders".
create_ledger() {
	until_true sql orders 'create table if not exists ledger (n int primary key); create table if not exists probes (host text)'
	read -r _ orders_port < <(output_of address_of orders-rw)
}
write_record() { SQL_TIMEOUT=5 sql orders "insert into ledger values ($1)"; }
stored_records() { sql orders 'select n from ledger'; }
# write_on HOST writes from the host itself, so it also reaches a member that is cut off.
write_on() { ON=$1 SQL_TIMEOUT=3 psql_at orders 127.0.0.1 "$orders_port" "insert into probes values ('$1')"; }
# replicating COUNT succeeds if that many replicas stream from the primary, and one of them synchronously.
replicating() {
	local out
	out=$(berth pack run orders status 2>/dev/null) && echo "$out" && grep -q synchronous <<<"$out" && ready orders-ro "$1" &&
		[ "$(sql orders 'select count(*) from pg_stat_replication')" = "$1" ]
}
# archive_wal waits until the archive has everything that was committed before the call.
archive_wal() {
	local primary segment
	primary=$(instances orders-rw | awk '$2 == "true" { print $6 }')
	admin() { berth alloc exec -task postgres "$primary" psql -qAt -c "$1"; }
	segment=$(admin 'select pg_walfile_name(pg_switch_wal())')
	until_true prints '^t$' admin "select left(last_archived_wal, 24) >= '$segment' from pg_stat_archiver"
}
# moved_from HOST succeeds if another host has the primary.
moved_from() { prints "^h[^${1#h}]" host_of orders-rw; }
# role_of ROLE prints the index of a member with a role.
role_of() { output_of berth pack run orders status | awk -v role="$1" '$2 == role { sub(/m/, "", $1); print $1 }'; }

# report_roles prints each member's messages about locks, promotion, rewind and timelines after a failure.
# It omits a message that is among the previous ten, so that a loop appears once.
report_roles() {
	local code=$?
	[ $code -eq 0 ] || awk 'FNR == 1 { print "==> " FILENAME " <=="; n += 10; printed = 0 }
		tolower($0) !~ /lock|lease|leader|promot|demot|rewind|timeline|history|synchronous|recovery|streaming|prev-link|dcs/ || /Got response|^ / { next }
		{ key = $0; sub(/^[-0-9 :.,]+(UTC \[[0-9]+\])?/, "", key); n++ }
		(!(key in seen) || n - seen[key] > 10) && printed++ < 200 { print substr($0, 1, 250) }
		{ seen[key] = n }' "$LAB"/h*/agent/allocs/*/logs/postgres.stderr.* || true
	return $code
}
trap '{ report_roles || report_tasks || report; } >&2' EXIT
