#!/usr/bin/env bash
# Members keep every acknowledged record while they are added, upgraded, replaced and removed.
# hosts: 3
# pack: postgresql
# shellcheck source=e2e/cloudlab/postgresql.sh
. "$(dirname "$0")/../../cloudlab/postgresql.sh"
LIMIT=600

say 'Install one member, and grow to three while writing'
show berth pack install postgresql orders -set size=1GiB -set memory=512MiB
create_ledger
start_writer write_record
acknowledged_more 5
show berth pack upgrade orders -set replicas=3
output_of replicating 2
until_true prints '^t$' eval 'ENDPOINT=ro sql orders "select pg_is_in_recovery()"'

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

say 'Shrink to one member, which was not the primary'
[ "$(role_of primary)" != 0 ] || show berth pack run orders switchover
until_true moved_from "$(member_host orders 0)"
output_of replicating 2
show berth pack upgrade orders -set replicas=1
acknowledged_more 10

say 'A rollback brings the removed members back'
show berth pack rollback orders
output_of replicating 2
acknowledged_more 10
stop_writer
check_records stored_records
say 'Done'
