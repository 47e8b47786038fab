# ZooKeeper passes the conformance checks, with kazoo.
# hosts: 3
# pack: zookeeper
# needs: ovn-northd restic openssl
# shellcheck shell=bash disable=SC2016,SC2034,SC2317 source=e2e/cloudlab/conformance.sh
. "$(dirname "$0")/../../cloudlab/conformance.sh"

pack=zookeeper tls_port=2281 private_port=3888 metric='^zk_znode_count [1-9]' values=(-set size=512MiB -set cpu=500m -set memory=256MiB)
unusual_password=$'a "b" \\c \'d\' #{1} ${e}'

zk() { python_client zookeeper.py "$(endpoint "$1")" "$(password "$1")" "${@:2}"; }
put() { zk "$1" put "$2"; }
put_bulk() { zk "$1" bulk; }
records() { zk "$1" get; }

step_special() {
	note 'A client must log in, and can do so over TLS'
	! python_client zookeeper.py "$(endpoint db)" '' put 0 2>/dev/null || fail 'a client without a password was accepted'
	over_tls() { zk db get "$(berth pack run db ca)"; }
	check_records over_tls
}

conform
