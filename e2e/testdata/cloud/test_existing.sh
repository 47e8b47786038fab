# Berth adopts a host's Open vSwitch and restores it, and then uses an OVN that it does not run.
# shellcheck shell=bash source=e2e/testdata/cloud/common.sh
. testdata/cloud/common.sh
share=$(dirname "$(command -v ovsdb-tool)")/../share
daemon=(--detach --no-chdir -vconsole:off --pidfile)
vsctl() { cloudlab on h2 ovs-vsctl -t 20 "$@"; }

say 'h2 runs Open vSwitch and ovn-controller as its packages would'
cloudlab on h2 mkdir -p /run/openvswitch /run/ovn
cloudlab on h2 ovsdb-tool create /run/conf.db "$share/openvswitch/vswitch.ovsschema"
cloudlab on h2 ovsdb-server "${daemon[@]}" --remote=punix:/run/openvswitch/db.sock /run/conf.db
vsctl --no-wait init -- set open . external_ids:system-id=own-name external_ids:ovn-bridge-datapath-type=netdev
cloudlab on h2 ovs-vswitchd "${daemon[@]}"
cloudlab on h2 ovn-controller "${daemon[@]}" unix:/run/openvswitch/db.sock
vsctl add-br mine -- set bridge mine datapath_type=netdev
until_true vsctl br-exists br-int
state() { vsctl list-br -- get open . external_ids ssl; }
before=$(state)

berth network enable -wait 5m
{ network; workload echo h2 10.0.0.7 'exec nc -ll -p 7 -e cat'; } | berth apply -f -
accepts_new_ports h3
until_true mentions 'Open vSwitch in /run/openvswitch' doctor h2 agent
! ls "$(chassis h2)"/*.pid 2>/dev/null || fail "the agent runs daemons in addition to the host's"

say 'Disabling tenant networks undoes everything'
berth job stop -purge -yes echo
until_true berth delete -yes network private
until_true berth delete -yes security_group echo
until_true berth delete -yes ovn default
for host in h1 h2 h3; do until_true test ! -e "$(chassis $host)" -a ! -e "$(databases $host)"; done
[ "$(state)" = "$before" ] || fail "the host's switch has changed: $before -> $(state)"
omits 'ovs|ovn' cloudlab on h1 ps -eo comm= || fail 'a daemon is still running'
omits 'br-int|bx-|ovs-' cloudlab on h1 ip link || fail 'a device is left'

say 'An existing OVN with TLS, of which only h2 is a chassis'
mkdir "$LAB/own"
export OVS_RUNDIR=$LAB/own OVN_RUNDIR=$LAB/own
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=own -keyout "$LAB/own/key" -out "$LAB/own/cert" 2>/dev/null
for db in nb sb; do
	ovsdb-tool create "$LAB/own/$db" "$share/ovn/ovn-$db.ovsschema"
	[ $db = nb ] && remote=pssl:6641:192.0.2.254 || remote=ptcp:6642:192.0.2.254
	ovsdb-server "${daemon[@]::3}" --remote="$remote" --remote="punix:$LAB/own/$db.sock" -p "$LAB/own/key" -c "$LAB/own/cert" -C "$LAB/own/cert" "$LAB/own/$db"
done
ovn-northd "${daemon[@]}" --ovnnb-db="unix:$LAB/own/nb.sock" --ovnsb-db="unix:$LAB/own/sb.sock"
unset OVS_RUNDIR OVN_RUNDIR
ovn-nbctl --db="unix:$LAB/own/nb.sock" ls-add not-berths
vsctl set open . external_ids:ovn-remote=tcp:192.0.2.254:6642 external_ids:ovn-encap-type=geneve external_ids:ovn-encap-ip=192.0.2.2
berth var put ovn ca=@"$LAB/own/cert" cert=@"$LAB/own/cert" key=@"$LAB/own/key"
until_true mentions '1 of 3 ready' berth network enable -northbound ssl:192.0.2.254:6641 -credentials default/ovn
{ network; workload echo h2 10.0.0.7 'exec nc -ll -p 7 -e cat'; } | berth apply -f -
accepts_new_ports h2
prints own-name attribute h2 ovn.chassis
prints not-berths ovn-nbctl --db="unix:$LAB/own/nb.sock" ls-list
say Done
