# An appliance moves when its host loses power, although that host also ran the active ovn-northd.
# shellcheck shell=bash source=e2e/testdata/cloud/sites.sh
. testdata/cloud/sites.sh
berth network enable -wait 5m
berth apply -f "$examples/cloud/public.hcl"

# control HOST DAEMON COMMAND... sends a command to one of a server's daemons.
control() {
	local dir=$LAB/$1/server/server/ovn program=ovsdb-server
	[ "$2" != northd ] || program=ovn-northd
	cloudlab on "$1" ovs-appctl -t "$dir/$program.$(cat "$dir/$2.pid").ctl" "${@:3}"
}
# The lock would be lost together with the southbound leader, so the victim is a follower.
victim=h2 other=h3
if prints 'Role: leader' control h2 southbound cluster/status OVN_Southbound; then victim=h3 other=h2; fi
for host in h1 $other; do berth node drain -detach "$host"; done
berth apply -f "$examples/sites/nat64.hcl" -wait 5m
for host in h1 $other; do berth node drain -disable "$host"; done
{
	web six new fd60::10 translated
	web four old 10.40.0.10 translated
} | berth apply -f - -wait 5m
until_true from_job six four.default.berth
[ "$(detail nat64 mixed node)" = $victim ] || fail "the gateway is not on $victim"
for host in h1 $other; do until_true control "$host" northd pause; done
until_true prints 'Status: active' control $victim northd status
for host in h1 $other; do control "$host" northd resume; done

say 'The host loses power'
start=$SECONDS
cloudlab poweroff $victim
until_true omits "\"$victim\"" berth describe nat64 mixed
until_true from_job six four.default.berth
note "traffic returned after $((SECONDS - start)) s"
! grep -E 'inactivity probe after 6[0-9]' "$LAB"/h?/server/server/ovn/southbound.log || fail "ovn-northd's lock was held until the connection timed out"
say Done
