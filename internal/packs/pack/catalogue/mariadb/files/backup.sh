#!/bin/sh
# Creates or loads a compressed SQL dump of all databases except the system's, in /backups.
set -eu
umask 077
cd /backups

fail() { echo "$*" >&2 && exit 1; }
sql() { mariadb --defaults-file=/secrets/client.cnf --batch --raw --skip-column-names "$@"; }
names() { find . -maxdepth 1 -name '*.sql.gz' -printf '%f\n' | cut -d . -f 1 | sort; }

wait_for_server() {
	for _ in $(seq 600); do
		! sql -e 'DO 0' 2>/tmp/error || return 0
		sleep 1
	done
	fail "Cannot connect to the database: $(cat /tmp/error)"
}

imported() {
	loaded=$(sql -e "SHOW TABLES FROM mysql LIKE 'berth_imported'") || exit 1
	[ -n "$loaded" ]
}

backup() {
	! sh /local/store.sh restoring || imported || fail "The database is being restored, so a backup would be incomplete."
	sql -e "SELECT schema_name FROM information_schema.schemata
		WHERE schema_name NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')" >/tmp/databases
	[ -s /tmp/databases ] || fail "There is no database to back up."
	name=$(date -u +%Y%m%d-%H%M%S)
	# sh has no pipefail, so a marker records that the dump is complete.
	{
		xargs -d '\n' -x -a /tmp/databases mariadb-dump --defaults-file=/secrets/client.cnf --single-transaction --routines --events \
			--hex-blob --add-drop-database --skip-add-locks --databases -- && touch /tmp/complete
	} | gzip >partial || rm -f /tmp/complete
	[ -e /tmp/complete ] || { rm -f partial && fail "The backup failed. Earlier backups are unchanged."; }
	sync partial
	mv partial "$name.sql.gz"
	sync .
	names | head -n "-$KEEP" | while read -r old; do rm "$old.sql.gz"; done
	echo "Created the backup $name. Available: $(names | xargs)"
}

restore() {
	name=$BERTH_META_BACKUP
	[ "$name" != latest ] || name=$(names | tail -n 1)
	names | grep -qxF -- "$name" || fail "Backup \"$BERTH_META_BACKUP\" not found. Available: $(names | xargs)"
	gzip -t "$name.sql.gz" || fail "Backup $name is damaged. No database was changed."
	gzip -dc "$name.sql.gz" | sql
	echo "Restored the backup $name."
}

# An upgrade runs this job again, and must not overwrite what was written since.
import() {
	if imported || ! sh /local/store.sh restoring; then
		echo "No restore is in progress. No database was changed."
		return
	fi
	restore
	sql -e 'CREATE TABLE mysql.berth_imported (id INT PRIMARY KEY) ENGINE = InnoDB'
}

wait_for_server
case $1 in
backup) backup ;;
restore) restore ;;
import) import ;;
esac
