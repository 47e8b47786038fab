#!/usr/bin/env bash
# One member keeps its data through a failed upgrade and a reinstallation, and creates scheduled backups.
# pack: postgresql
# shellcheck source=e2e/cloudlab/postgresql.sh
. "$(dirname "$0")/../../cloudlab/postgresql.sh"
values=(-set size=1GiB -set memory=256MiB -set backup_keep=2)
backups() { berth pack run orders backups | awk 'NR > 1 { print $1 }'; }
logged() { grep -r "$1" "$LAB"/h1/agent/allocs/*/logs; }
has_ledger() { prints '^1000$' sql "${1:-orders}" 'select count(*) from ledger'; }

say 'Wrong values are refused'
for value in replicas=2 user=postgres 'database=a;b' restore_time=yesterday 'parameters={ port = 1 }' backup_schedule=daily; do
	! berth pack install postgresql orders -set "$value" || fail "$value was accepted"
done

say 'Scheduled backups replace the oldest'
show berth pack install postgresql orders "${values[@]}" -set backup_schedule='@every 15s'
create_ledger
sql orders 'insert into ledger select generate_series(1, 1000)'
first=$(output_of prints Z backups | first_line)
pruned() { list=$(backups) && [ "$(wc -l <<<"$list")" = 2 ] && ! grep "$first" <<<"$list"; }
until_true pruned

say 'An upgrade with an invalid parameter fails, and is rolled back'
! berth pack upgrade orders -set parameters='{ work_mem = "much" }' -wait 30s || fail 'the upgrade succeeded'
until_true logged 'invalid value for parameter "work_mem"'
show berth pack rollback orders
until_true has_ledger

say 'One restart applies a parameter that the members share'
show berth pack upgrade orders -set parameters='{ max_connections = 150 }' -unset backup_schedule
until_true prints '^150$' sql orders 'show max_connections'

say 'Clients can verify the certificate'
berth pack run orders ca >"$LAB/ca.pem"
PGSSLMODE=verify-full PGSSLROOTCERT=$LAB/ca.pem PGHOSTADDR=127.0.0.1 psql_at orders orders-rw.default.berth "$orders_port" 'select 1'

say 'A reinstallation finds the data'
archive_wal
show berth pack uninstall orders -yes
show berth pack install postgresql orders "${values[@]}"
until_true has_ledger

say 'A restore to a time without a backup fails, and can be retried'
! berth pack install postgresql copy "${values[@]}" -set restore_from=orders -set restore_time=2020-01-01T00:00:00Z -wait 30s || fail 'the restore succeeded'
until_true logged 'before the oldest base backup'
show berth pack upgrade copy -unset restore_time
until_true has_ledger copy
say 'Done'
