# The stores work with one member on a development agent, where two installations share the node.
# pack: etcd
# pack: redis
# pack: mariadb
# shellcheck shell=bash source=e2e/cloudlab/packs.sh
. "$(dirname "$0")/../../cloudlab/packs.sh"

# Each client takes the name of an installation first.
locate() { read -r address port < <(output_of address_of "$1") && password=$(secret "$1/password"); }
etcd() { locate "$1" && ETCDCTL_USER=root:$password in_image PACK:etcd etcdctl --endpoints "$address:$port" "${@:2}"; }
redis() { locate "$1" && REDISCLI_AUTH=$password in_image PACK:redis redis-cli -e -h "$address" -p "$port" "${@:2}"; }
mariadb() { locate "$1" && MYSQL_PWD=$password in_image PACK:mariadb mariadb --no-defaults --protocol tcp -h "$address" -P "$port" -u app -BN app -e "$2"; }

say 'MariaDB: back up, restore, and restore into a second installation'
small=(-set size=1GiB -set backup_size=512MiB -set cpu=500m)
show berth pack install mariadb db "${small[@]}"
mariadb db 'CREATE TABLE t (n INT PRIMARY KEY); INSERT INTO t VALUES (1)'
show berth pack run db backup
mariadb db 'UPDATE t SET n = 2'
show berth pack install mariadb copy -set restore_from=db "${small[@]}"
prints '^1$' mariadb copy 'SELECT n FROM t'
show berth pack uninstall copy -yes
prints 'not found' berth pack run db restore backup=20000101-000000 -yes
prints '^2$' mariadb db 'SELECT n FROM t'
show berth pack run db restore -yes
prints '^1$' mariadb db 'SELECT n FROM t'
show berth pack uninstall db -yes

for pack in etcd redis; do
	say "Two installations of $pack, and a reinstallation"
	for name in $pack-a $pack-b; do
		show berth pack install "$pack" "$name" -set size=512MiB
		"$pack" "$name" "$([ $pack = etcd ] && echo put || echo set)" key "$name"
	done
	show berth pack uninstall $pack-a -yes
	show berth pack install $pack $pack-a -set size=512MiB
	for name in $pack-a $pack-b; do
		prints "^$name\$" "$pack" "$name" get key || fail "$name has lost its record"
		show berth pack uninstall "$name" -yes
	done
done
