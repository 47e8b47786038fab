#!/usr/bin/env bash
# Members keep every acknowledged record through full volumes and drains, and a tenant installs within its limits.
# hosts: 3
# pack: postgresql
# shellcheck source=e2e/cloudlab/postgresql.sh
. "$(dirname "$0")/../../cloudlab/postgresql.sh"
LIMIT=600

in_archive() { berth alloc exec "$(instances orders-archive | awk '$2 == "true" { print $6 }')" sh -c "$1"; }
in_member() { berth alloc exec -task postgres "$(member_alloc orders "$1")" "${@:2}"; }
# switch_wal MEMBER COUNT uses up that many WAL segments of 16 MiB on the primary.
switch_wal() {
	for _ in $(seq "$2"); do echo "checkpoint; select pg_logical_emit_message(true, 'a', 'b'); select pg_switch_wal();"; done |
		berth alloc exec -i -task postgres "$(member_alloc orders "$1")" psql -qAt -v ON_ERROR_STOP=1 >/dev/null
}

say 'Install three members'
refused 'backup target "nope" does not exist' berth pack install postgresql orders -set backup_target=nope
refused 'cannot find a backup of volume "nope-backups-0"' berth pack install postgresql orders -set restore_from=nope
show berth pack install postgresql orders -set replicas=3 -set size=512MiB -set memory=384MiB
create_ledger
output_of replicating 2
start_writer write_record

say 'A gap in the WAL causes a base backup'
until_true prints Z berth pack run orders backups
switch_wal "$(role_of primary)" 3
archive_wal
# shellcheck disable=SC2016 # expanded in the task
in_archive 'rm $(ls /backups/wal/????????????????????????.zst | tail -n 2 | head -n 1)'
until_true prints 'the WAL has a gap' berth job logs orders-archive

say 'A lower backup_keep frees a full archive'
in_archive 'cat /dev/zero >/backups/filler' || true
refused 'No space left' berth pack run orders backup
switch_wal "$(role_of primary)" 3
until_true mentions 'WAL segments that are not archived' berth pack run orders status
show berth pack upgrade orders -set backup_keep=1
[ "$(berth pack run orders backups | grep -c 'Z ')" = 1 ] || fail 'the old backups were kept'
until_true archive_wal

say 'The WAL fills the members while the archive is full. A larger size repairs both'
in_archive 'cat /dev/zero >>/backups/filler' || true
! switch_wal "$(role_of primary)" 40 || fail 'the volume did not fill'
refused 'cannot grow volume/orders-' berth pack upgrade orders -set size=900TiB
berth pack upgrade orders -set size=1GiB | tee "$LAB/out"
[ "$(grep -c 'grown to 1024 MiB' "$LAB/out")" = 4 ] || fail 'the volumes were not grown in place'
output_of replicating 2
acknowledged_more 10
refused 'has 1024 MiB and cannot shrink to 768 MiB' berth pack upgrade orders -set size=768MiB
prints 'orders-data-2 keeps its 1024 MiB' berth pack rollback orders -dry-run

say "Drain the primary's host, although no other is free"
primary=$(output_of host_of orders-rw)
code=0
show timeout "$LIMIT" berth node drain -yes -deadline 10s "$primary" || code=$?
[ $code = 2 ] || fail "the drain exited with $code"
until_true moved_from "$primary"
acknowledged_more 10
show berth node drain -disable "$primary"
output_of replicating 2

say 'Without an archive, a replica that has missed WAL is not ready until it copies the data again'
show berth pack upgrade orders -set backups=false
output_of replicating 2
member=$(role_of replica) host=$(member_host orders "$member")
show berth node drain -yes -force -detach "$host"
until_true ready orders-members 2
switch_wal "$(role_of primary)" 70
show berth node drain -disable "$host"
until_true prints "^m$member +replica +running .* [0-9]{10} B" berth pack run orders status
until_true ready orders 2
refused 'I am the leader' berth pack run orders reinit -yes
show berth pack run orders reinit -member "$member" -yes
output_of replicating 2
stop_writer
check_records stored_records
show berth pack stop orders

say "A tenant's member gets allowed ports, and moves with its volume"
berth namespace apply shop
echo 'limits "shop" { static_ports = ["5432", "9000-9099"] }' | berth apply -f -
token=$(berth token create alice developer:shop)
tenant() { BERTH_TOKEN=$token BERTH_NAMESPACE=shop "$@"; }
refused 'cannot find a backup of volume "orders-backups-0"' tenant berth pack install postgresql cart -set restore_from=orders
refused 'permission denied' tenant berth var get -n default orders/password
mentions 'another job also has the static port 5432' tenant berth pack install postgresql cart -set port=5432 -dry-run
show tenant berth pack install postgresql cart -set size=512MiB -set memory=256MiB
tenant prints ' 9000$' address_of cart-rw
tenant until_true sql cart 'create table if not exists items as select 7'
host=$(tenant host_of cart-rw)
show berth node drain -yes "$host"
tenant until_true prints "^h[^${host#h}]" host_of cart-rw
tenant until_true prints '^7$' sql cart 'select * from items'

say 'The hook of an upgrade waits for a single member that a full volume has crashed'
alloc=$(tenant member_alloc cart 0)
tenant berth alloc exec -task etcd "$alloc" sh -c 'rm /data/etcd/member/wal/*.tmp; cat /dev/zero >/data/filler' || true
tenant berth alloc signal -s KILL -task etcd "$alloc"
crashes() {
	berth alloc exec -task postgres "$alloc" sh -c 'cat /dev/zero >>/data/filler' || true
	prints 'job/cart +crash-looping' berth pack status cart
}
tenant until_true crashes
show tenant berth pack upgrade cart -set size=1GiB
tenant until_true prints '^7$' sql cart 'select * from items'
say 'Done'
