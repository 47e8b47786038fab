#!/usr/bin/env bash
# Three members keep every acknowledged record through failures, and so does a restored copy.
# hosts: 3
# pack: postgresql
# shellcheck source=e2e/cloudlab/postgresql.sh
. "$(dirname "$0")/../../cloudlab/postgresql.sh"
LIMIT=600

say 'A former primary with a stale cache cannot take the lock'
ON=h1 in_image PACK:postgresql python3 -B - "$(copy_pack postgresql)/files" <"$(dirname "$0")/postgresql_lock.py"

say 'Install three members'
show berth pack install postgresql orders -set replicas=3 -set size=1GiB -set memory=512MiB
create_ledger
output_of replicating 2
start_writer write_record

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
