#!/usr/bin/env bash
# A clean shutdown and boot of a lab's only host. The argument is a busybox image.
# shellcheck source=e2e/cloudlab/lib.sh
. "$(dirname "$0")/../../cloudlab/lib.sh"
image=$1

# job NAME TYPE DRIVER CONFIG prints a job whose task logs its starts and stops to an encrypted volume.
job() {
	cat <<-END
		volume "$1" {
		  size      = "64MiB"
		  encrypted = true
		}
		job "$1" {
		  type = "$2"
		  group "g" {
		    network { mode = "bridge" }
		    restart { attempts = 0 }
		    volume "$1" {}
		    task "t" {
		      driver       = "$3"
		      kill_timeout = "1m"
		      config {
		        $4
		        command = "/bin/sh"
		        args    = ["-c", "trap 'echo stop >>/data/log; exit 0' TERM; echo start >>/data/log; echo \$(cat /data/log); sleep 9999 & wait"]
		      }
		      volume_mount {
		        volume      = "$1"
		        destination = "/data"
		      }
		    }
		  }
		}
	END
}
logged() { until_true prints "^$2\$" berth job logs "$1"; }
# Other tests may load the machine, which the agent rightly reports.
no_warnings() { ! grep -E 'level=(WARN|ERROR)' "$LAB"/h1/{server,agent}.log | grep -Ev 'type=[a-z]+-pressure' || fail 'the boot logged warnings'; }

say 'A batch task and a container write to their volumes, on a host with a strict umask'
cloudlab shutdown h1
(umask 077 && cloudlab poweron h1)
{ job batch batch exec '' && job web service container "image = \"oci-archive:$image\""; } >"$LAB/jobs.hcl"
until_true berth apply -detach -f "$LAB/jobs.hcl" # fails until the node has reported its pool
logged batch start
logged web start
[ "$(output_of berth exec web stat -c %a /)" = 755 ] || fail 'only root can read the image'

say 'The server keeps its address beside a bridge and a new private address'
cloudlab on h1 ip address add 10.99.0.1/24 dev eth0
rm "$LAB/h1/server/server-address" # as after an upgrade
cloudlab stop h1 server
cloudlab start h1 server
until_true berth server list
prints '192\.0\.2\.1:7461' berth server list >/dev/null || fail 'the server has moved'

say 'The shutdown stops the tasks and releases their volumes'
# The lab inherits the mounts of other tests' agents.
mounted() { cloudlab on h1 grep "/storage-$(cat "$LAB/h1/agent/agent/node-id")/" /proc/mounts; }
mounted >/dev/null || fail 'no volume is mounted'
cloudlab stop h1 agent
show cloudlab on h1 berth system shutdown-vms -config "$LAB/h1/agent.d" -config "$LAB/config"
! mounted || fail 'a volume is still mounted'
omits '^qemu-storage-daemon' cloudlab on h1 ps -eo args= || fail 'a volume is still exported'
cloudlab shutdown h1

say 'The boot starts them again'
: >"$LAB/h1/server.log" 2>"$LAB/h1/agent.log"
cloudlab poweron h1
logged batch 'start stop start'
logged web 'start stop start'
no_warnings

say "The host's own containerd starts after the agent"
start_containerd() {
	# shellcheck disable=SC2016 # expanded on the host
	cloudlab on h1 setsid -f sh -c 'echo $$ >"$0.pid"; exec containerd --config "$0/config.toml" --root "$0/root"' \
		"$LAB/h1/agent/containerd" </dev/null >>"$LAB/h1/containerd.log" 2>&1
}
cloudlab shutdown h1
sed -i '/private *= true/d' "$LAB/config/lab.hcl"
cloudlab poweron h1
logged batch 'start stop start stop start'
start_containerd
logged web 'start stop start stop start'

say 'A restart of containerd leaves containers alone, and delays the start of others'
pid() { berth alloc status -filter 'job == "web"' -t '{{range .}}{{range .tasks}}{{.pid}} {{.restarts}}{{end}}{{end}}'; }
until_true berth exec web true
before=$(pid)
for signal in TERM KILL; do
	SIGNAL=$signal cloudlab stop h1 agent/containerd
	sleep 8
	start_containerd
	until_true berth exec web true
	[ "$(pid)" = "$before" ] || fail "SIG$signal to containerd restarted the container"
done
cloudlab stop h1 agent/containerd
berth alloc restart "$(berth alloc status -filter 'job == "web"' -t '{{range .}}{{.id}}{{end}}')" &
sleep 8
start_containerd
logged web 'start stop start stop start stop start'

say 'A shutdown needs no containerd'
cloudlab stop h1 agent/containerd
cloudlab shutdown h1
cloudlab poweron h1
start_containerd
logged web 'start stop start stop start stop start stop start'
