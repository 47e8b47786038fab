# MongoDB keeps every acknowledged record through a partition, an upgrade, crashes and scaling.
# hosts: 3
# image: libstdc++6
# needs: mongod mongosh
# shellcheck shell=bash source=e2e/cloudlab/stores.sh
. "$(dirname "$0")/../../cloudlab/stores.sh"
# shellcheck source=e2e/cloudlab/mongodb.sh
. "$(dirname "$0")/../../cloudlab/mongodb.sh"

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
