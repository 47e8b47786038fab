# MariaDB passes the conformance checks, with its own client.
# hosts: 3
# pack: mariadb
# needs: ovn-northd restic openssl
# shellcheck shell=bash disable=SC2016,SC2034,SC2317 source=e2e/cloudlab/conformance.sh
. "$(dirname "$0")/../../cloudlab/conformance.sh"

pack=mariadb service=-rw tls_port=3306 tls_options=(-starttls mysql) private_port=4567 values=(-set size=768MiB -set backup_size=512MiB -set cpu=500m -set memory=512MiB)
metric='^mysql_global_status_wsrep_ready 1' unusual_password=$'a "b" \\c \'d\' #{1} ${e}'

sql() { client env MYSQL_PWD="$(password "$1")" timeout 30 mariadb --no-defaults --connect-timeout 3 -h "$(endpoint "$1")" -u app -BN app -e "$2"; }
prepare() { sql "$1" 'CREATE TABLE IF NOT EXISTS records (n INT PRIMARY KEY); CREATE TABLE IF NOT EXISTS bulk (n SERIAL PRIMARY KEY, b LONGBLOB)'; }
put() { sql "$1" "REPLACE INTO records VALUES ($2)"; }
put_bulk() { sql "$1" "INSERT INTO bulk (b) VALUES (REPEAT('x', 8000000))"; }
records() { sql "$1" 'SELECT n FROM records'; }
back_up() { show berth pack run "$1" backup; }
forget_backups() { until_true berth volume delete -yes -purge "$1-backups"; }

restore() {
	note 'Only the backup target has the dumps'
	show berth backup create "volume/$1-backups"
	forget_backups "$1"
	show berth pack upgrade "$1" -set restore_from="$1"
	note 'The same revision restores again, although its import has completed'
	berth job stop -yes "$1" >/dev/null
	for i in $(seq 0 $((members - 1))); do delete_volumes "$i"; done
	show berth pack upgrade "$1" -set restore_from="$1"
}

# Data from version 1.0.0 gets the marker that keeps an import from replacing it.
# A member that joined by a state transfer keeps no mark of an interrupted one.
after_upgrade() {
	berth alloc exec "$(member_alloc "$1" 0)" test -e /data/db/mysql/berth_imported.frm
	berth alloc exec "$(member_alloc "$1" $((members - 1)))" test ! -e /data/db/.sst
}

# The member is killed once it has created the empty database, which must refuse clients.
interrupt() {
	local out
	until_true address_of "$1-rw"
	! out=$(sql "$1" 'SHOW TABLES') || grep -x records <<<"$out" || fail 'the empty database accepted a client'
	until_true berth alloc signal -s KILL "$(member_alloc "$1" 0)"
}

step_special() {
	note "The password of root changes, and the backups follow"
	printf Root.2 >"$LAB/root"
	show berth pack upgrade db -secret root-password=@"$LAB/root"
	client env MYSQL_PWD=Root.2 mariadb --no-defaults -h "$(endpoint db)" -u root -e 'DO 0'
	berth var put db/root-password value="$unusual_password"
	back_up db
	members=1 restore_older_copy
}

restore_older_copy() {
	local id='' n
	note 'restore_backup selects an older copy in the backup target'
	install source "$(source_of_pack)" "${backup_values[@]}"
	until_true prepare source
	for n in 1 2; do
		until_true put source $n
		back_up source
		berth backup create volume/source-backups
		id=${id:-$(berth backup list volume/source-backups | grep -oE '^[0-9a-f]{8}')}
	done
	berth pack uninstall source -yes -delete-data >/dev/null
	install older "$(source_of_pack)" "${backup_values[@]}" -set restore_from=source -set restore_backup="$id"
	[ "$(output_of records older)" = 1 ] || fail 'another copy was restored'
	berth pack uninstall older -yes -delete-data >/dev/null
}

conform
