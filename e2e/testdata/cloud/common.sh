# Shared by the fault tests, which run in a cloudlab with the path of a busybox image as their argument.
# shellcheck shell=bash
# shellcheck source=e2e/cloudlab/lib.sh
. cloudlab/lib.sh
image=oci-archive:$1

ovn_status() { detail ovn default "$1"; }
databases() { echo "$LAB/$1/server/server/ovn"; }
chassis() { echo "$LAB/$1/agent/ovn"; }
sbctl() { ovn-sbctl -t 5 --no-leader-only --db="unix:$(databases "${VIA:-h1}")/southbound.sock" "$@"; }
# crash HOST PIDFILE... kills daemons.
crash() { for file in "${@:2}"; do cloudlab on "$1" kill -9 "$(cat "$file")"; done; }
doctor() { cloudlab on "$1" berth doctor -role "$2" -config "$LAB/$1/$2.d" -config "$LAB/config"; }
healthy() {
	for host in "$@"; do
		until_true mentions '^ok +ovn server +both' doctor "$host" server
		until_true mentions '^ok +ovn node +connected' doctor "$host" agent
	done
	until_true prints 'default +ready' berth describe ovn default
}
members() { [ "$(cloudlab on "$1" ovs-appctl -t "$(databases "$1")/ovsdb-server.$(cat "$(databases "$1")/southbound.pid").ctl" cluster/status OVN_Southbound | grep -c ' at ssl:')" -eq "$2" ]; }

# workload NAME NODE ADDRESS SCRIPT prints a job. It stays on its node while the node is silent.
workload() {
	cat <<END
job "$1" {
  constraint {
    attribute = "node.name"
    value     = "$2"
  }
  group "g" {
    network {
      attach "private" {
        address         = "$3"
        security_groups = ["echo"]
      }
    }
    task "$1" {
      driver = "container"
      config {
        image   = "$image"
        command = "sh"
        args    = ["-c", "$4"]
        init    = true
      }
    }
  }
}
END
}

network() {
	cat <<END
network "private" {
  subnets = ["10.0.0.0/24"]
  gateway = "${1:-}"
}
security_group "echo" {
  ingress { ports = ["7/tcp"] }
}
END
}

# start_echo NODE runs an echo server at 10.0.0.7 and at the floating IP 203.0.113.77.
start_echo() {
	berth apply -f ../examples/cloud/public.hcl
	{
		network public
		workload echo "$1" 10.0.0.7 'exec nc -ll -p 7 -e cat'
		printf 'floating_ip "echo" {\n external_network = "public"\n address = "203.0.113.77"\n target = "echo.g[0]"\n}\n'
	} | berth apply -f -
	until_true outside_reaches
}
outside_reaches() { [ "$(echo hello | cloudlab on outside timeout 2 busybox nc 203.0.113.77 7)" = hello ]; }

# start_client NODE opens one TCP connection to the echo server, and never a second one.
start_client() {
	workload client "$1" 10.0.0.8 'until echo | nc -w 1 10.0.0.7 7; do :; done; while echo tick; do sleep 0.1; done | nc 10.0.0.7 7; echo broken; sleep 9999' | berth apply -f -
	client_log=$(output_of compgen -G "$LAB/$1/agent/allocs/*/logs/client.stdout.0")
	flowing
}
ticks() { grep -c tick "$client_log" || true; }
ticked_past() { [ "$(ticks)" -gt "$1" ]; }
# flowing waits for more data on the client's connection.
flowing() {
	until_true ticked_past $(($(ticks) + 3))
	omits broken cat "$client_log" || fail 'the established connection broke'
}

# accepts_new_ports NODE checks that the control plane works, with a new workload.
accepts_new_ports() {
	workload probe "$1" 10.0.0.9 'until echo reached | nc -w 1 10.0.0.7 7; do :; done; sleep 9999' | berth apply -f -
	until_true prints reached berth logs probe
	berth job stop -purge -yes probe
}
