# PostgreSQL is restored from a backup target alone, which also has an empty namesake's backup.
# pack: postgresql
# needs: restic
# shellcheck shell=bash source=e2e/cloudlab/packs.sh
. "$(dirname "$0")/../../cloudlab/packs.sh"
INTERVAL=1
install() { berth pack install postgresql "$@" -set size=512MiB -set memory=256MiB -set backup_size=512MiB -set backup_target=default; }
uninstall() { berth pack uninstall "$@" -yes -delete-data; }
sql() { berth alloc exec -task postgres "$(member_alloc "$1" 0)" psql -qAt -c "$2"; }

mkdir "$LAB/share"
berth var put backups password=secret
printf 'backup_target "default" {\n location = "%s"\n credentials = "default/backups"\n}\n' "$LAB/share" | berth apply -f -

say 'Back up a database'
install orders
sql orders 'create table ledger as select 42'
berth pack run orders backup
segment=$(sql orders 'select pg_walfile_name(pg_switch_wal())')
until_true prints '^t$' sql orders "select left(last_archived_wal, 24) >= '$segment' from pg_stat_archiver"
berth backup create volume/orders-backups-0

say 'An uninstallation deletes nothing while a copy reads the archive'
refused 'is not from that backup' install copy -set restore_from=orders -set restore_backup=0123abcd
note "The copy has the previous release's pack, and keeps restore_from through its upgrade"
berth pack install "$examples/../../.build/released-02982b6b/internal/pack/catalogue/postgresql" copy -set size=512MiB -set backup_size=512MiB -set restore_from=orders
berth pack upgrade copy postgresql
prints '^42$' sql copy 'table ledger'
refused 'nothing was deleted' uninstall orders
prints '^42$' sql orders 'table ledger'
secret orders/password >/dev/null
uninstall copy
uninstall orders
note 'An empty namesake has the newest backup'
berth volume create -size 512MiB orders-backups-0
berth backup create volume/orders-backups-0
berth volume delete -yes -purge orders-backups-0

say 'A restore needs the ID, and leaves no fetched archive'
id=$(refused 'several volumes' install copy -set restore_from=orders | sed -E 's/.*an earlier volume has (\w+).*/\1/')
for release in 'uninstall copy' 'berth pack upgrade copy -unset restore_from -unset restore_backup'; do
	prints "backup $id of 2.*without any later writes" eval "install copy -set restore_from=orders -set restore_backup=$id 2>&1"
	prints '^42$' sql copy 'table ledger'
	prints '^volume/orders-backups-0 .*deleted' eval "$release -dry-run"
	prints '^volume/orders-backups-0 +deleted' eval "$release"
done
say Done
