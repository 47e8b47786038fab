# MongoDB passes the conformance checks, with the Node.js driver and the write concern majority.
# hosts: 3
# image: libstdc++6
# needs: ovn-northd restic openssl mongod mongosh
# shellcheck shell=bash disable=SC2016,SC2034,SC2317 source=e2e/cloudlab/conformance.sh
. "$(dirname "$0")/../../cloudlab/conformance.sh"
# shellcheck source=e2e/cloudlab/mongodb.sh
. "$(dirname "$0")/../../cloudlab/mongodb.sh"

[ -e "$LAB/mongodb.tar" ] || make_image
client_image=docker-archive:$LAB/mongodb.tar
pack=mongodb service=-rw tls_port=27017 values=(-set size=1GiB -set cpu=500m -set image="$client_image")
unusual_password=$'a "b" \\c \'d\' #{1} ${e}'

# mongo NAME CODE runs JavaScript with the database db. $LOGIN is "USER DATABASE PASSWORD".
mongo() {
	client env NODE_PATH=/opt/lib/node_modules/mongosh/node_modules NODE_COMPILE_CACHE=/tmp/node timeout 30 node -e "
		const [, username, authSource, password] = process.argv[1].match(/(\\w+) (\\w+) (.*)/);
		const options = { auth: { username, password }, authSource, directConnection: true, w: 'majority', serverSelectionTimeoutMS: 3000 };
		const db = new (require('mongodb').MongoClient)('mongodb://$(endpoint "$1")', options).db('app');
		$2.then(() => process.exit(0), (error) => { console.error(error.message); process.exit(1); });" "${LOGIN:-app app $(password "$1")}"
}
put() { mongo "$1" "db.collection('records').insertOne({ n: $2 })"; }
put_bulk() { mongo "$1" "db.collection('bulk').insertOne({ b: require('crypto').randomBytes(8e6) })"; }
records() { mongo "$1" "db.collection('records').distinct('n').then((all) => console.log(all.join('\\n')))"; }

step_special() {
	note 'Metrics, and a new password for root'
	printf Root.2 >"$LAB/root"
	show berth pack upgrade db -set metrics=true -secret root-password=@"$LAB/root"
	LOGIN='root admin Root.2' intact db
	until_true prints '^mongodb_opcounters_command [1-9]' scrape db
	show berth pack upgrade db -unset metrics
}

conform
