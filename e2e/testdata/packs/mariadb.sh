# MariaDB keeps every committed record through a partition, an upgrade, crashes and scaling, and a
# scheduled backup restores into a new installation.
# hosts: 3
# pack: mariadb
# shellcheck shell=bash source=e2e/cloudlab/stores.sh
. "$(dirname "$0")/../../cloudlab/stores.sh"

# query ADDRESS PORT SQL
query() { MYSQL_PWD=$password in_image PACK:mariadb timeout 10 mariadb --no-defaults -h "$1" -P "$2" -u app -BN --connect-timeout 2 app -e "$3"; }
sql() {
	local address port
	read -r address port < <(address_of "$name-rw") && query "$address" "$port" "$1"
}
put() { sql "INSERT INTO records VALUES ($1)"; }
records() { sql 'SELECT n FROM records ORDER BY n'; }
cluster_size() { sql "SHOW STATUS LIKE 'wsrep_cluster_size'" | grep -w "$1"; }

say 'Install three members'
name=db
small=(-set size=1GiB -set backup_size=512MiB -set memory=768MiB)
show berth pack install mariadb db -set replicas=3 -set cpu=1 "${small[@]}"
read -r _ port < <(output_of address_of db-rw)
password=$(secret db/password)
sql 'CREATE TABLE records (n INT PRIMARY KEY)'
until_true ready db-rw 1
start_writer put

say "The writer's host is cut off"
old=$(host_of db-rw)
acknowledged_more 10
ON=$old query 127.0.0.1 "$port" 'DO 0'
isolate "$old"
ON=$old refuses query 127.0.0.1 "$port" 'INSERT INTO records VALUES (-1)'
acknowledged_more 10
ON=$old refuses query 127.0.0.1 "$port" 'INSERT INTO records VALUES (-2)'
rejoin "$old"
until_true cluster_size 3
settled db 3
check_records records

roll db max_connections=300
prints '^300$' sql 'SELECT @@max_connections'
lose_volume db

say 'Member 0 crashes first, so the others have more transactions'
first=$(member_host db 0)
avoid "$first"
show cloudlab poweroff "$first"
until_true cluster_size 2
acknowledged_more 10
for host in $lab_hosts; do [ "$host" = "$first" ] || show cloudlab poweroff "$host"; done
for host in $lab_hosts; do show cloudlab poweron "$host"; done
export BERTH_ADDR=$all_servers
until_true cluster_size 3
settled db 3
check_records records

scale db 1
until_true cluster_size 1
scale db 3
until_true cluster_size 3
stop_writer
check_records records

say 'Restore a scheduled backup into a new installation'
records >"$LAB/original"
since=db-backup.$(date -u +%Y%m%d-%H%M%S) # the nightly backup may have run during the test
backed_up() { berth job status db-backup | grep -oE 'db-backup\.[0-9-]+ .*(complete|succeeded)' | awk -v since="$since" '$1 >= since' | grep .; }
show berth pack upgrade db -set backup_schedule='@every 10s' -set backup_keep=2
until_true backed_up
show berth pack upgrade db -set backup_schedule=
show berth pack install mariadb copy -set restore_from=db "${small[@]}"
name=copy password=$(secret copy/password)
output_of records | cmp - "$LAB/original"
show berth pack uninstall copy -yes

say 'All members crash, and one host does not return'
name=db password=$(secret db/password)
gone=$(member_host db 2)
for host in $lab_hosts; do cloudlab poweroff "$host"; done
for host in $lab_hosts; do [ "$host" = "$gone" ] || cloudlab poweron "$host"; done
avoid "$gone"
two_wait() { berth pack run db status | grep -c waiting | grep -x 2; }
until_true two_wait
berth pack run db bootstrap -member 0 -yes || berth pack run db bootstrap -member 1 -yes
until_true cluster_size 2
check_records records
