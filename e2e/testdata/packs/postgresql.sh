#!/usr/bin/env bash
# Installs PostgreSQL on a development agent, and restores it to a point in time.
# pack: postgresql
# shellcheck source=e2e/cloudlab/postgresql.sh
. "$(dirname "$0")/../../cloudlab/postgresql.sh"

say 'Install'
show berth pack install postgresql orders -set size=1GiB
create_ledger
[ "$orders_port" = 5432 ] || fail "the port is $orders_port"
[ "$(sql orders 'select ssl from pg_stat_ssl where pid = pg_backend_pid()')" = t ] || fail 'the connection has no TLS'
echo wrong >"$LAB/wrong.password"
prints 'password authentication failed' psql_at wrong 127.0.0.1 5432 'select 1' || fail 'a wrong password was not refused'

say 'Write before a backup, after it, and after the point to restore'
sql orders 'insert into ledger select generate_series(1, 100)'
show berth pack run orders backup
sql orders 'insert into ledger select generate_series(101, 200)'
point=$(date -u +%Y-%m-%dT%H:%M:%S.%6NZ)
sql orders 'delete from ledger'
archive_wal

say 'Restore into a second installation on the same node'
show berth pack install postgresql copy -set restore_from=orders -set restore_time="$point" -set size=1GiB -set memory=256MiB
got=$(output_of sql copy 'select count(*), sum(n) from ledger')
[ "$got" = '200|20100' ] || fail "the copy has $got"
sql copy 'insert into ledger values (0)'
[ "$(output_of sql orders 'select count(*) from ledger')" = 0 ] || fail 'the restore has changed the original'
say 'Done'
