#!/usr/bin/env bash
# Three members keep every acknowledged record through planned changes and failures.
# hosts: 3
# pack: postgresql
# shellcheck source=e2e/cloudlab/postgresql.sh
. "$(dirname "$0")/../../cloudlab/postgresql.sh"
LIMIT=600
moved_from() { prints "^h[^${1#h}]" host_of orders-rw; }
role_of() { berth pack run orders status | awk -v role="$1" '$2 == role { sub(/m/, "", $1); print $1 }'; }

say 'Install one member, and grow to three while writing'
show berth pack install postgresql orders -set size=1GiB -set memory=512MiB
create_ledger
start_writer write_record
acknowledged_more 5
show berth pack upgrade orders -set replicas=3
output_of replicating 2
until_true prints '^t$' eval 'ENDPOINT=ro sql orders "select pg_is_in_recovery()"'

say "Cut off the primary's host"
primary=$(output_of host_of orders-rw)
watch_writable write_on
acknowledged_more 10
isolate "$primary"
until_true moved_from "$primary"
acknowledged_more 10
rejoin "$primary"
output_of replicating 2
check_one_writable 1
check_records stored_records

say "Cut off the synchronous replica's host"
watch_writable write_on
survive_cut "$(member_host orders "$(role_of synchronous)")" replicating 2
check_one_writable 0

say 'Switch over'
primary=$(output_of host_of orders-rw)
show berth pack run orders switchover
until_true moved_from "$primary"
output_of replicating 2

say 'An upgrade replaces the primary last, so the role moves once'
watch_writable write_on
show berth pack upgrade orders -set parameters='{ work_mem = "7MB" }'
until_true prints '^7MB$' sql orders 'show work_mem'
output_of replicating 2
acknowledged_more 10
check_one_writable 1

say 'A member that has lost its data joins again'
member=$(role_of replica)
alloc=$(member_alloc orders "$member")
berth alloc exec -task postgres "$alloc" sh -c 'mkdir /data/lost && mv /data/db /data/etcd /data/lost && kill 1' || true
berth alloc restart -task etcd "$alloc"
until_true berth alloc exec -task postgres "$alloc" sh -c 'test -d /data/etcd/member/wal && psql -d app -c "select from ledger limit 1"'
output_of replicating 2

say 'Power all hosts off and on'
restart_all
acknowledged_more 10
output_of replicating 2
stop_writer
check_records stored_records

say 'Uninstall, and restore the first base backup and the WAL of all timelines into a new installation'
archive_wal
stored_records | sort >"$LAB/original"
show berth pack run orders backups
show berth pack uninstall orders -yes
show berth pack install postgresql copy -set restore_from=orders -set size=1GiB -set memory=512MiB
output_of sql copy 'select n from ledger' | sort | cmp - "$LAB/original" || fail 'the copy differs'
note "the copy has all $(wc -l <"$LAB/original") records"
say 'Done'
