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
mariadb db 'CREATE TRIGGER twice BEFORE INSERT ON t FOR EACH ROW SET NEW.n = NEW.n * 2; CREATE FUNCTION seven() RETURNS INT RETURN 7'
mariadb db 'CREATE TABLE gone (n INT PRIMARY KEY); CREATE VIEW broken AS SELECT n FROM gone; DROP TABLE gone'
refused 'The backup failed' berth pack run db backup
until_true prints 'deployed +degraded' berth pack list
mariadb db 'DROP VIEW broken'
show berth pack run db backup
until_true prints 'deployed +healthy' berth pack list
mariadb db 'UPDATE t SET n = 2'
show berth pack install mariadb copy -set restore_from=db "${small[@]}"
prints '^1$' mariadb copy 'SELECT n FROM t'
prints '^14$' mariadb copy 'INSERT INTO t VALUES (seven()); SELECT MAX(n) FROM t'
show berth pack uninstall copy -yes
mentions 'not found' berth pack run db restore backup=20000101-000000 -yes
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

say 'Redis reports a damaged append-only file, and repairs it on request'
show berth pack install redis redis-a
alloc=$(member_alloc redis-a 0)
berth alloc exec "$alloc" sh -c 'head -c 4096 /dev/zero | tee -a /data/db/appendonlydir/*.incr.aof >/dev/null'
berth alloc signal -s KILL "$alloc"
until_true prints 'append-only file is damaged' berth pack status redis-a
show berth pack run redis-a repair -yes
until_true prints '^redis-a$' redis redis-a get key

say 'Redis reports a full volume, and a larger size repairs it'
locate redis-a # while it is ready
refused 'No space left' berth alloc exec "$alloc" sh -c 'cat /dev/zero >/data/filler'
head -c 8M /dev/zero | REDISCLI_AUTH=$password in_image PACK:redis redis-cli -e -h "$address" -p "$port" -x set large
until_true prints 'No space left' berth pack status redis-a
show berth pack upgrade redis-a -set size=1GiB
redis redis-a set key grown
show berth pack uninstall redis-a -yes

say 'A full etcd stays reachable, and accepts writes after a deletion and the action defragment'
source=$(copy_pack etcd)
sed -i 's/--snapshot-count/--quota-backend-bytes 4000000 &/' "$source/files/start.sh"
show berth pack install "$source" etcd-a
put_large() { head -c 1M /dev/zero | tr '\0' x | etcd etcd-a put large; }
until_true mentions 'database space exceeded' put_large
until_true prints 'check no-alarm' berth pack status etcd-a
etcd etcd-a del large
show berth pack run etcd-a defragment
put_large
until_true prints 'job/etcd-a +healthy' berth pack status etcd-a
