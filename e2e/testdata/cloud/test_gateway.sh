# A floating IP survives the failure of its gateway's link, ovn-controller and host.
# shellcheck shell=bash source=e2e/testdata/cloud/common.sh
. testdata/cloud/common.sh
berth network enable -wait 5m
start_echo h1

# gateway prints the host that holds the router's external port.
gateway() { sbctl get Chassis "$(sbctl --bare --columns chassis find Port_Binding type=chassisredirect)" hostname | tr -d '"' | grep h; }
gateway_is_not() { gateway | grep -v "$1"; }
fails_over() {
	local start=$EPOCHREALTIME
	until_true gateway_is_not "$1"
	until_true outside_reaches
	note "$(gateway) took over from $1 after $(((${EPOCHREALTIME/./} - ${start/./}) / 1000)) ms"
}

say 'The gateway loses only its outside link'
old=$(output_of gateway)
cloudlab cut "$old" eth1
fails_over "$old"
cloudlab heal "$old" eth1
until_true prints up attribute "$old" ovn.physical.public

# h1 runs the echo server, so the remaining faults are for the other hosts.
cloudlab cut h1 eth1
until_true prints down attribute h1 ovn.physical.public
fails_over h1 >/dev/null

say "The gateway's ovn-controller dies and cannot be restarted"
old=$(gateway)
cloudlab on "$old" mount --bind /bin/false "$(command -v ovn-controller)"
crash "$old" "$(chassis "$old")/ovn-controller.pid" || note "the agent had already stopped it, because its program changed"
fails_over "$old"
until_true prints 'cannot start ovn-controller' attribute "$old" ovn.problem
cloudlab on "$old" umount "$(command -v ovn-controller)"
until_true prints up attribute "$old" ovn.physical.public
healthy "$old"
until_true outside_reaches

say "The gateway's host dies"
old=$(gateway)
cloudlab poweroff "$old"
fails_over "$old"

say 'The host boots again'
cloudlab poweron "$old"
healthy "$old"
until_true outside_reaches
accepts_new_ports "$old"
say Done
