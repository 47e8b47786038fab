#!/usr/bin/env bash
# ZooKeeper grows from one member to three, survives the loss of its leader, and shrinks again.
# hosts: 3
# pack: zookeeper
# shellcheck source=e2e/cloudlab/packs.sh
. "$(dirname "$0")/../../cloudlab/packs.sh"

export PYTHONPYCACHEPREFIX=$LAB/pyc PYTHONDONTWRITEBYTECODE=
cat >"$LAB/client.py" <<'END'
import os, sys
from kazoo.client import KazooClient
hosts, command, *args = sys.argv[1:]
password = os.environ["PASSWORD"]
zk = KazooClient(hosts, timeout=10, sasl_options={"mechanism": "DIGEST-MD5", "username": "app", "password": password})
zk.start(timeout=5)
if command == "create":
    zk.create_async(args[0], sequence=args[0].endswith("-"), makepath=True).get(timeout=5)
else:
    zk.sync("/records")
    print("\n".join(zk.get_children("/records")))
zk.stop()
END
zk() { in_image PACK:zookeeper timeout 30 python3 "$LAB/client.py" "$@"; }
ensemble() { instances zk | awk '$2 == "true" { print $4 ":" $5 }' | paste -sd ,; }
write() { zk "$(cat "$LAB/ensemble")" create "/records/$1"; }
records() { zk "$(ensemble)" list; }
# leads HOST succeeds if the host's member claims to lead and acknowledges a write.
leads() {
	cloudlab on "$1" timeout 2 bash -c 'exec 3<>/dev/tcp/127.0.0.1/2181 && printf srvr >&3 && grep -q "Mode: leader" <&3' &&
		ON=$1 zk 127.0.0.1:2181 create /probes/p-
}
voters() { [ "$(berth pack run zk members | grep -c ' leader$\| follower$')" -eq "$1" ] && [ "$(berth pack run zk members | wc -l)" -eq "$1" ]; }
scale() {
	show berth pack upgrade zk -set replicas="$1"
	until_true voters "$1"
	until_true ready zk "$1"
	ensemble >"$LAB/ensemble"
	acknowledged_more 5
}

say 'One member'
show berth pack install zookeeper zk -set size=512MiB -set cpu=1 -set memory=256MiB
PASSWORD=$(secret zk/password)
export PASSWORD
ensemble >"$LAB/ensemble"
until_true zk "$(ensemble)" create /records/first-
first=$(member_alloc zk 0)
start_writer write

say 'Scaling up restarts no member'
scale 3
[ "$(member_alloc zk 0)" = "$first" ] || fail 'member 0 was replaced'

say "The leader's host is cut off and returns"
watch_writable leads
survive_cut "$(output_of host_of zk-leader)" voters 3
check_one_writable 1

say 'A rolling upgrade'
until_true ready zk 3
sed -i 's/^tickTime=.*/&\nmaxCnxns=5000/' "$(copy_pack zookeeper)/files/zoo.cfg"
show berth pack upgrade zk "$LAB/zookeeper"
[ "$(member_alloc zk 0)" != "$first" ] || fail 'member 0 was not replaced'
acknowledged_more 5

say 'All hosts restart'
restart_all
acknowledged_more 5
until_true voters 3
until_true ready zk 3

say 'Scaling down, and up again on the old volumes'
scale 1
scale 3
stop_writer
check_records records
