# MongoDB keeps every acknowledged record through a partition, an upgrade, crashes and scaling.
# The upstream image cannot be pulled in the lab, so the test makes one from what `make mongodb` installs.
# hosts: 3
# image: libstdc++6
# needs: mongod mongosh
# shellcheck shell=bash source=e2e/cloudlab/stores.sh
. "$(dirname "$0")/../../cloudlab/stores.sh"
prefix=$(realpath "$(dirname "$(realpath "$(command -v mongod)")")/..")
[ -x "$prefix/bin/node" ] || { echo 'mongod is not the one from make mongodb' && exit 77; }

make_image() (
	mkdir -p "$LAB/image/links/usr/bin"
	cd "$LAB/image"
	ln -s /opt/bin/{mongod,mongosh,node} links/usr/bin
	tar -cf layer.tar -C "$(image_dir libstdc++6)" .
	tar -rf layer.tar -C links usr/bin/{mongod,mongosh,node}
	libraries=$(ldd "$prefix"/bin/{mongod,node} | awk -v prefix="$prefix/" 'index($3, prefix) == 1 { print "lib/" $1 }' | sort -u)
	# shellcheck disable=SC2086 # one argument per library
	tar -rhf layer.tar -C "$prefix" --transform 's|^|opt/|' bin/mongod bin/node $libraries
	tar -rf layer.tar -C "$prefix" --transform 's|^|opt/|S' --exclude '*.map' --exclude '*.d.ts' bin/mongosh lib/node_modules/mongosh
	printf '{"architecture":"%s","os":"linux","config":{"Env":["PATH=/usr/bin"]},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
		"$(dpkg --print-architecture)" "$(openssl dgst -sha256 -r layer.tar | cut -c 1-64)" >config.json
	echo '[{"Config":"config.json","RepoTags":["berth.test/mongodb:conda"],"Layers":["layer.tar"]}]' >manifest.json
	tar -cf ../mongodb.tar --remove-files manifest.json config.json layer.tar
)

# shell CODE runs mongosh, in which app(ADDRESS) returns the database on that member.
shell() {
	HOME=$LAB PATH=$prefix/bin:$PATH PASSWORD=$password mongosh --nodb --quiet --norc --eval "disableTelemetry();
		const app = (address) => new Mongo('mongodb://app:' + process.env.PASSWORD + '@' + address + ':$port/app' +
			'?directConnection=true&serverSelectionTimeoutMS=3000&socketTimeoutMS=5000').getDB('app');
		$1"
}
primary() { address_of docs-rw | cut -d ' ' -f 1; }
records() { shell "app('$(primary)').records.distinct('_id').join('\n')"; }
voters() { berth pack run docs status | grep -c -e PRIMARY -e SECONDARY -e 'not reachable' | grep -x "$1"; }

# mongosh starts slowly, so writes use its driver directly.
put() {
	local address
	address=$(primary) || return
	NODE_PATH=$prefix/lib/node_modules/mongosh/node_modules PASSWORD=$password timeout 20 "$prefix/bin/node" -e "
		const client = new (require('mongodb').MongoClient)('mongodb://app:' + process.env.PASSWORD + '@$address:$port/app' +
			'?directConnection=true&serverSelectionTimeoutMS=3000');
		client.db().collection('records').insertOne({ _id: $1 }).then(() => process.exit(0));"
}

say 'Install three members'
make_image
show berth pack install mongodb docs -set replicas=3 -set cpu=1 -set size=2GiB -set image="docker-archive:$LAB/mongodb.tar"
read -r _ port < <(output_of address_of docs-rw)
password=$(secret docs/password)
password=wrong refuses records
start_writer put

say "The primary's host is cut off"
old=$(host_of docs-rw)
acknowledged_more 10
isolate "$old"
acknowledged_more 10
export -f shell
export prefix password port
prints '^false$' nsenter --net="/run/netns/$old" bash -c "shell \"app('127.0.0.1').hello().isWritablePrimary\""
rejoin "$old"
settled docs 3
check_records records

roll docs max_connections=2000
lose_volume docs
power_cut docs voters 3
scale docs 1
voters 1 || fail 'the replica set still has the stopped members'
scale docs 3
until_true voters 3
stop_writer
check_records records
