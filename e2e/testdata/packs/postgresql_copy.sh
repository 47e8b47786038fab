#!/usr/bin/env bash
# A replica repeats its copy of the data if the primary has dropped the connection during a partition.
# hosts: 3
# pack: postgresql
# shellcheck source=e2e/cloudlab/postgresql.sh
. "$(dirname "$0")/../../cloudlab/postgresql.sh"

show berth pack install postgresql orders -set replicas=3 -set size=1GiB -set memory=512MiB
create_ledger
output_of replicating 2
until_true prints Z berth pack run orders backups
primary=$(member_alloc orders "$(role_of primary)")
member=$(role_of replica)
host=$(member_host orders "$member")
on_primary() { berth alloc exec -task postgres "$primary" "$@"; }
copies() { prints "^$1\$" on_primary psql -qAt -c 'select count(*) from pg_stat_progress_basebackup'; }

say 'Start a copy, which waits for a checkpoint'
checkpointer=$(on_primary psql -qAt -c "select pid from pg_stat_activity where backend_type = 'checkpointer'")
on_primary sh -c "kill -STOP $checkpointer"
show berth pack run orders reinit -member "$member" -yes
until_true copies 1

say "Partition the replica's host until the primary abandons the copy"
isolate "$host"
until_true on_primary sh -c "kill -CONT $checkpointer"
until_true copies 0
rejoin "$host"
output_of replicating 2

say "PostgreSQL does not inherit the copy's service file"
until_true berth alloc exec -task postgres "$(member_alloc orders "$member")" psql -c "copy (select where false) to program '! printenv PGSERVICEFILE'"
say 'Done'
