# PostgreSQL passes the conformance checks, with psql.
# hosts: 3
# pack: postgresql
# needs: ovn-northd restic openssl
# shellcheck shell=bash disable=SC2016,SC2034,SC2317 source=e2e/cloudlab/conformance.sh
. "$(dirname "$0")/../../cloudlab/conformance.sh"
LIMIT=600

pack=postgresql reverts=0 service=-rw task=(-task postgres) tls_port=5432 tls_options=(-starttls postgres) private_port=8008
values=(-set size=1GiB -set memory=256MiB -set 'parameters={max_prepared_transactions=5, max_connections=30}')
released_values=(-set 'parameters={max_prepared_transactions=5, max_connections=30, max_locks_per_transaction=10, wal_keep_size="32768kB"}')

sql() { client env PGPASSWORD="$(password "$1")" PGCONNECT_TIMEOUT=10 timeout -s KILL 20 psql -X -qAt -v ON_ERROR_STOP=1 -h "$(endpoint "$1")" -U app app "${@:2}"; }
prepare() { sql "$1" -c 'create table if not exists ledger (n int primary key)'; }
# Two-phase commits need a setting during the recovery of a backup.
put() { sql "$1" -c "begin; insert into ledger values ($2) on conflict do nothing; prepare transaction 't$2'" -c "commit prepared 't$2'"; }
put_bulk() { sql "$1" -c 'create table if not exists bulk (n int)' -c 'insert into bulk select generate_series(1, 100000)'; }
records() { [ "$(sql "$1" -c 'show max_connections')" = 30 ] && sql "$1" -c 'select n from ledger'; }

admin() { berth alloc exec -task postgres "$(instances "$1-rw" | awk '$2 == "true" { print $6 }')" psql -qAt -c "$2"; }
back_up() {
	local segment
	until_true prints Z berth pack run "$1" backups
	segment=$(admin "$1" 'select pg_walfile_name(pg_switch_wal())')
	until_true prints '^t$' admin "$1" "select left(last_archived_wal, 24) >= '$segment' from pg_stat_archiver"
}

step_special() {
	report_full_archive
	[ "$members" -gt 1 ] || return 0
	survive_dead_replica
	fail_over_under_application
}

report_full_archive() {
	refused 'No space left' berth job exec db-archive -- sh -c \
		'fallocate -l $(($(df --output=avail /backups | tail -n 1) - 4096))K /backups/filler; cat /dev/zero >>/backups/filler'
	put_bulk db
	admin db 'select pg_switch_wal()'
	until_true prints 'cannot archive WAL.*No space left' berth pack status db
	berth job exec db-archive -- rm /backups/filler
	admin db 'select pg_reload_conf()' # wakes the archiver
	until_true healthy db
}

# The primary writes more WAL than its volume holds while a replica's host is off, and keeps working.
survive_dead_replica() {
	local primary host
	primary=$(instances db-rw | awk '$2 == "true" { print $6 }')
	until_true ready db-ro 2
	# Without its archive, the primary would have to keep the WAL.
	host=$(instances db-ro | awk -v archive="$(host_of db-archive)" '$2 == "true" && $3 != archive { print $3 }' | first_line)
	avoid "$host"
	client_avoids "$host"
	show cloudlab poweroff "$host"
	until_true berth alloc exec -task postgres "$primary" true
	# The load waits for the archiver, whose backlog would fill the volume too.
	berth alloc exec -task postgres "$primary" psql -qAt -v ON_ERROR_STOP=1 -c 'set synchronous_commit = local; set statement_timeout = 900000' -c 'do $$ begin for i in 1..75 loop
		while (select count(*) > 3 from pg_ls_archive_statusdir() where name ~ $q$ready$q$) loop perform pg_sleep(0.5); end loop;
		perform pg_logical_emit_message(false, user::text, user::text), pg_switch_wal(), pg_sleep(0.6); commit; end loop; end $$'
	[ "$(berth alloc exec -task postgres "$primary" du -sm /data/db/pg_wal | cut -f 1)" -lt 600 ] || fail 'the primary keeps WAL for the dead replica'
	write db
	show cloudlab poweron "$host"
	export BERTH_ADDR=$all_servers
	until_true ready db "$members"
	intact db
}

# A converted Kubernetes application keeps writing while the primary's host fails, and loses no acknowledged commit.
fail_over_under_application() {
	local host
	until_true sql db -c 'create table if not exists orders (id text primary key)'
	IMAGE=$(berth job inspect -json db | grep -o 'images\.berth/[^"]*' | first_line) PASSWORD=$(password db) \
		awk '{ sub(/IMAGE$/, ENVIRON["IMAGE"]); sub(/: PASSWORD$/, ": " ENVIRON["PASSWORD"]) } 1' "$(dirname "$0")/postgresql_application.yaml" >"$LAB/app.yaml"
	berth job convert -network default "$LAB/app.yaml" >"$LAB/app.hcl"
	show berth apply -f "$LAB/app.hcl"
	placed() { output 'h?' checkout | sed -n 's/^placed //p' | sort; }
	placed_more_than() { [ "$(placed | wc -l)" -gt "$1" ]; }
	until_true placed_more_than 5
	until_true prints synchronous berth pack run db status
	host=$(host_of db-rw)
	avoid "$host"
	client_avoids "$host"
	show cloudlab poweroff "$host"
	until_true prints "^h[^${host#h}]" host_of db-rw
	until_true placed_more_than $(($(placed | wc -l) + 5))
	placed >"$LAB/placed"
	output_of sql db -c 'select id from orders' | sort >"$LAB/orders"
	! comm -23 "$LAB/placed" "$LAB/orders" | grep . || fail 'acknowledged orders were lost'
	note "$(wc -l <"$LAB/placed") orders acknowledged, 0 lost"
	berth job stop -yes checkout >/dev/null
	show cloudlab poweron "$host"
	export BERTH_ADDR=$all_servers
	until_true ready db "$members"
}

# Without the archive, the restore lasts until the member is killed.
interrupt() {
	berth job stop -yes "$1-archive" >/dev/null
	until_true prints 'bootstrap in progress' berth alloc logs -stderr "$(output_of member_alloc "$1" 0)" postgres
	berth alloc signal -s KILL -task postgres "$(member_alloc "$1" 0)"
}

forget_backups() {
	refused 'has the backups of the earlier data' berth pack start "$1" -start-empty
	until_true berth volume delete -yes -purge "$1-backups-0"
}

# Clients keep the CA certificate of the earlier version.
before_upgrade() { output_of berth pack run "$1" ca >"$LAB/old-ca.pem"; }
after_upgrade() {
	# shellcheck disable=SC2016 # expanded in the client
	client sh -c 'echo "$0" >/tmp/old-ca.pem' "$(<"$LAB/old-ca.pem")"
	client env PGPASSWORD="$(password "$1")" psql -XqAt "host=$(endpoint "$1") user=app sslmode=verify-full sslrootcert=/tmp/old-ca.pem" -c 'select 1'
	show berth pack run "$1" backup
}

conform
