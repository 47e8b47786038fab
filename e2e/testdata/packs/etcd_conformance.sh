# etcd passes the conformance checks, with etcdctl.
# hosts: 3
# pack: etcd
# needs: ovn-northd restic openssl
# shellcheck shell=bash disable=SC2034 source=e2e/cloudlab/conformance.sh
. "$(dirname "$0")/../../cloudlab/conformance.sh"

pack=etcd tls_port=2479 private_port=12380 values=(-set size=512MiB -set cpu=500m)

ctl() { client etcdctl --user "root:$(password "$1")" --endpoints "$(endpoint "$1"):2379" --dial-timeout 10s --command-timeout 10s "${@:2}"; }
put() { ctl "$1" put "record/$2" x; }
put_bulk() { ctl "$1" put "bulk/$RANDOM" "$(printf %0100000d 0)"; }
records() { ctl "$1" get --prefix --keys-only record/ | sed -n 's|^record/||p'; }

# A restore reads the database, which lags behind the log. The read waits until the member is current, and the snapshot forces a commit.
flush() { berth alloc exec "$(member_alloc "$1" 0)" sh -ec '. /local/lib.sh; ctl 0 get health; ctl 0 snapshot save /tmp/snapshot; rm /tmp/snapshot'; }

step_special() {
	note 'A password that etcdctl would truncate does not lock the members out'
	berth var put db/password value='two words'
	until_true mentions 'contains white space' berth alloc exec "$(member_alloc db 0)" sh /local/action.sh set-password
	berth var put db/password value="$(password db)"
	write db
	until_true healthy db
	intact db
}

conform
