#!/usr/bin/env bash
# Shows PostgreSQL surviving the loss of its primary's host. Usage: e2e/cloudlab/packtest postgresql.sh
# hosts: 3
# pack: postgresql
# shellcheck source=e2e/cloudlab/postgresql.sh
. "$(dirname "$0")/../cloudlab/postgresql.sh"

say 'Install PostgreSQL with three members'
show berth pack install postgresql orders -set replicas=3 -set size=1GiB
create_ledger
output_of replicating 2

primary=$(host_of orders-rw)
say "Write numbered records with psql, and cut off the primary's host, $primary"
start_writer write_record
watch_writable write_on
acknowledged_more 10
isolate "$primary"
until_true moved_from "$primary"
acknowledged_more 10
show berth pack run orders status

say "$primary returns, and its member becomes a replica"
rejoin "$primary"
output_of replicating 2
acknowledged_more 10
stop_writer
check_one_writable 1
check_records stored_records
say 'Done'
