# The steps of run.sh. h1 starts with the last release, and h2 with the current package.
# shellcheck shell=bash disable=SC2016,SC2154 # scripts are expanded in the guests; run.sh sets here and repo

allocs=/sys/fs/cgroup/berth-workloads.service/allocs
legacy=/sys/fs/cgroup/berth.slice

install_page() { documented start/install.md "$@"; }
join_token() { sed -n 's/^ *berth cluster join //p' "$LAB/$1.init"; }
running() { [ -n "$(berth alloc status -filter "job == \"$1\" and status == \"running\"" -t '{{range .}}x{{end}}')" ]; }
both_running() { prints '^2$' berth alloc status -filter "job == \"$1\" and status == \"running\"" -t '{{len .}}'; }
serves() { prints "hello from $1" curl -sS -m 20 "http://$2"; }
run_job() { sed "s/NAME/$1/" "$here/job.hcl" | berth job run -detach -var tpm="$2" -; }
# tasks HOST prints the first process of each task.
tasks() { on "$1" 'find /sys/fs/cgroup -name cgroup.procs | grep -E "[./-](tenant|bridged|recorder|batch|vm|process)(\.scope)?/" | sort | xargs -r head -qn1'; }

works() {
	for job in tenant bridged recorder batch; do until_true running $job; done
	output_of serves tenant 203.0.113.77:8080
	output_of serves bridged 192.0.2.1:8080
	output_of serves bridged 192.0.2.100
	until_true berth exec recorder cat /data/record
}

# undisturbed COMMAND... fails if the command restarts a task on h1, or leaves a workload unreachable.
undisturbed() {
	local before
	before=$(tasks h1)
	[ "$(wc -l <<<"$before")" -ge 4 ] || fail "too few tasks: $before"
	"$@"
	works
	same "$(tasks h1)" "$before"
}

# prepare HOST waits for the first boot, and writes the only settings that are not defaults.
prepare() {
	until_true on "$1" true
	download "$1" busybox.tar vm.img
	on "$1" <<-'END'
		same "$(stat -f -c %T /sys/fs/cgroup)" cgroup2fs
		echo 'deb [trusted=yes] http://192.0.2.254/debs ./' >/etc/apt/sources.list
		echo 'APT::Get::Assume-Yes "true";' >/etc/apt/apt.conf.d/yes
		apt-get update -qq
		mkdir -p /etc/berth.d
		cat >/etc/berth.d/lab.hcl <<HCL
		# The clocks of the guests run at different speeds.
		server { heartbeat_ttl = "10m" }
		agent {
		  qemu { image_dirs = ["/opt"] }
		  container { image_dirs = ["/opt"] }
		}
		HCL
		# The guests have no KVM. Earlier releases ignore the variable, but would refuse the setting in lab.hcl.
		mkdir -p /etc/systemd/system/berth-agent.service.d
		printf '[Service]\nEnvironment=BERTH_AGENT_QEMU_ALLOW_EMULATION=true\n' >/etc/systemd/system/berth-agent.service.d/emulation.conf
	END
}

# uplinks HOST HCL sets a guest's physical networks.
uplinks() { on "$1" "printf 'agent {\n  ovn { physical_networks = { %s } }\n}\n' '$2' >/etc/berth.d/uplinks.hcl"; }

create_cluster() {
	install_page "$1" 'berth cluster init' | tee "$LAB/$1.init"
	install_page "$1" 'systemctl enable --now berth-server'
	install_page "$1" 'berth cluster join TOKEN' "$(join_token "$1")"
	install_page "$1" 'systemctl enable --now berth-agent'
}

install_current() {
	download "$1" dist/SHA256SUMS "dist/$(basename "$LAB"/www/dist/*_amd64.deb)"
	install_page "$1" 'sha256sum -c --ignore-missing SHA256SUMS'
	install_page "$1" 'apt install ./berth_*_amd64.deb'
}

##### h2 on its own

install_package() {
	prepare h2
	install_current h2
	on h2 'same "$(pid berth-server) $(pid berth-agent)" "0 0"'
	install_page h2 'berth host setup' -yes
	on h2 'berth host setup | grep "Nothing to change"'
	install_page h2 'berth doctor'
	on h2 'PATH=/usr/bin berth host setup | grep "Nothing to change"' # as after su without a hyphen
	create_cluster h2
	on h2 "cat >job.hcl <<'HCL'
$(sed s/NAME/second/ "$here/job.hcl")
HCL
		await berth job run -var node=h2 job.hcl"
}

sandbox() {
	on h2 <<-'END'
		same "$(stat -c %U "/proc/$(pid berth-server)")" berth
		berth doctor | tee doctor.out
		same "$(grep -c 'in use by berth' doctor.out)" 5
		# The server starts a process to parse specs.
		curl -sS --cacert /etc/berth.d/cluster-ca.pem -H "Authorization: Bearer $(grep -o 'berth_[0-9a-f_]*' ~/.config/berth/login.json)" \
			-d '{}' https://localhost:7460/v1/jobs/parse | grep 'the file has no job block'
	END
}

# The distribution's daemons continue in new files.
rotate_logs() {
	on h2 <<-'END'
		systemctl is-active logrotate.timer
		logrotate -f /etc/logrotate.conf
		for log in /var/log/ovn/ovn-controller.log /var/log/openvswitch/ovs{-vswitchd,db-server}.log; do
			ls "$log".1*
			await grep 'opened log file' "$log"
		done
	END
}

# task_answers HOST waits until the agent of a host with a server has recovered a task.
task_answers() { on "$1" "await berth alloc exec \$(basename $allocs/*.process .process) /bin/true"; }

upgrade_package() {
	local before
	before=$(tasks h2)
	on h2 <<-'END'
		server=$(pid berth-server) agent=$(pid berth-agent)
		dpkg -i berth_*_amd64.deb
		[ "$(pid berth-server)" != "$server" ]
		[ "$(pid berth-agent)" != "$agent" ]
		same "$(systemctl is-enabled berth-server berth-agent | xargs)" 'enabled enabled'
	END
	task_answers h2
	same "$(tasks h2)" "$before"
	same "$(on h2 "cat $allocs/*.process/memory.max")" 33554432
}

remove_package() {
	local before
	before=$(tasks h2)
	on h2 'dpkg -P berth; same "$(pid berth-server) $(pid berth-agent)" "0 0"'
	same "$(tasks h2)" "$before"
	on h2 'dpkg -i berth_*_amd64.deb; systemctl start berth-server berth-agent'
	task_answers h2
}

##### h1 on its own

# The agent first runs with the unit of the first release, which has no berth-workloads.service.
install_release() {
	prepare h1
	download h1 release.deb
	uplinks h1 'public = "eth1"'
	on h1 <<-'END'
		apt-get install -qq --no-install-recommends ./release.deb haproxy tini xfsprogs fuse3
		sed 's/ berth-workloads.service//; s/^KillMode=.*/&\nDelegate=yes/' /usr/lib/systemd/system/berth-agent.service >/etc/systemd/system/berth-agent.service
		ip link set eth1 up # the release leaves this to the operator
	END
	create_cluster h1
	on h1 'cat /etc/berth.d/cluster-ca.pem' >"$LAB/ca.pem"
	on h1 'grep -o "berth_[0-9a-f_]*" ~/.config/berth/login.json' >"$LAB/token"
}

run_workloads() {
	until_true run_job legacy false
	on h1 "await sh -c 'cat $legacy/*.vm/cgroup.procs $legacy/*.process/cgroup.procs' 2>/dev/null
		rm /etc/systemd/system/berth-agent.service; systemctl reenable berth-agent; systemctl restart berth-agent"
	berth network enable -wait 15m
	same "$(attribute h1 ovn.datapath)" kernel
	berth apply -f "$here/workloads.hcl" -detach
	works
}

upgrade_release() {
	undisturbed install_current h1
	output_of prints 'feature level ([0-9]+) of \1' berth version -server
	same "$(berth operator raft list -t '{{range .peers}}{{.address}}{{end}}')" 192.0.2.1:7462
}

legacy_cgroups() {
	on h1 "cat $legacy/*.vm/cgroup.procs $legacy/*.process/cgroup.procs"
	berth job stop -detach legacy
	on h1 "await sh -c '! ls -d $legacy/*.vm $legacy/*.process 2>/dev/null | grep -q .'"
}

confine_swtpm() {
	on h1 "apparmor_parser -r <<PROFILE
		include <tunables/global>
		profile swtpm /usr/bin/swtpm {
			include <abstractions/base>
			include <abstractions/openssl>
			/usr/bin/swtpm rm,
			$1
		}
PROFILE"
}

confined_swtpm() {
	confine_swtpm ''
	run_job denied true
	until_true prints 'confined by AppArmor' berth alloc status -json
	berth job stop -detach denied
	on h1 "await sh -c '! ls -d $allocs/*.process 2>/dev/null'"
	confine_swtpm 'include "/usr/share/berth/apparmor/usr.bin.swtpm"'
	run_job confined true
	until_true both_running confined
}

# briefly SCRIPT runs a script on h1, and fails if it cuts the tenant network off for more than 10 s of the guest's time.
briefly() {
	local id
	id=$(berth alloc status -filter 'job == "tenant" and status == "running"' -t '{{range .}}{{.id}}{{end}}')
	echo "h1# $1"
	on h1 <<-END
		nsenter --net=/run/berth/netns/$id ping -Dn -i 0.5 203.0.113.1 >ping.out 2>&1 &
		trap "kill \$!" EXIT
		await grep -q 'bytes from' ping.out
		$1
		sleep 15
		{ grep 'bytes from' ping.out | tr -d '[]'; date +%s.%N; } |
			awk 'NR > 1 && \$1 - last > gap { gap = \$1 - last } { last = \$1 } END { printf "longest gap: %.1f s\n", gap; exit gap > 10 }'
	END
}

restart_berth() {
	undisturbed briefly 'systemctl daemon-reload; systemctl restart berth-server berth-agent'
	undisturbed on h1 <<-END
		if systemctl restart berth-workloads || berth system shutdown-vms; then fail 'workloads were stopped on a running host'; fi
		same "\$(systemctl show -P CPUWeight berth-workloads)" 100
		same "\$(cat $allocs/*.recorder/memory.max)" 33554432
		# runc enables the remaining controllers too.
		same "\$(cut -d' ' -f1-6 $allocs/cgroup.subtree_control)" 'cpuset cpu io memory hugetlb pids'
	END
}

restart_engines() {
	for unit in containerd ovn-controller ovn-host openvswitch-switch systemd-networkd; do undisturbed briefly "systemctl restart $unit"; done
}

upgrade_engines() { undisturbed briefly 'apt-get install -qq --reinstall containerd ovn-host openvswitch-switch'; }

# nftables.service deletes all rules. ufw keeps its default policies, and stays enabled for the remaining steps.
firewall() {
	undisturbed on h1 'systemctl restart nftables'
	undisturbed briefly 'ufw allow 2222,7460:7463,6642,80,8080/tcp; ufw allow 6081/udp; ufw --force enable'
	undisturbed briefly 'ufw reload'
	output_of berth exec bridged timeout 20 nslookup -type=a bridged.default.berth.
	until_true berth exec bridged timeout 20 wget -qO- http://192.0.2.254/dist/SHA256SUMS
}

# The VM prints xxx once it has shut down, which takes longer than the 5 s that a process gets. The next start clears its console.
reboot_with_vm() {
	on "$1" <<-'END'
		mkdir -p /etc/systemd/system/berth-agent.service.d
		printf '[Service]\nExecStartPre=-/bin/sh -c "cat /var/lib/berth/private/*/vm/state/console.log >>/run/vm-consoles"\n' \
			>/etc/systemd/system/berth-agent.service.d/consoles.conf
		systemctl daemon-reload
		find /var/lib/berth/private -name console.log -size +0 -delete
	END
	reboot_guest "$1"
	on "$1" 'await test -e /run/vm-consoles; same "$(cat /run/vm-consoles)" xxx'
}

reboot_first() {
	reboot_with_vm h1
	works
	until_true running confined
	until_true prints '^started stopped started$' berth exec recorder xargs -a /data/record
	same "$(berth alloc status -filter 'job == "batch" and status == "complete"' -t '{{len .}}')" 0
	same "$(berth operator raft list -t '{{range .peers}}{{.address}}{{end}}')" 192.0.2.1:7462
}

# The containers reached the lab's web server while the host was shutting down.
last_requests() { grep 'stopped=bridged&dns=0' "$LAB/www.log" && grep 'stopped=tenant' "$LAB/www.log"; }

# clean_logs [HOST] checks all boots and shutdowns on the console, and the last boot in the journal.
clean_logs() {
	lacks 'FAILED|DEPEND|TIME *\]|I/O error|Call Trace|[Oo]rdering cycle|has been shut down|Waiting for process' <"$LAB/${1:-h1}.console"
	on "${1:-h1}" <<-'END'
		same "$(systemctl is-system-running --wait; systemctl --failed --no-legend)" running
		journalctl -b -q -u 'berth-*' -p warning | lacks .
		# The clocks of the guests drift apart by minutes, which h2 rightly reports.
		journalctl -b -q -u 'berth-*' | grep -Ev ' h2 .* (servers_ahead=|type=clock-skew )' | lacks '\b(WARN|ERROR)\b'
	END
}

##### Both hosts

join_second() {
	on h2 <<-END
		berth job stop -yes -purge second
		await sh -c '! ls -d $allocs/*.vm $allocs/*.process 2>/dev/null | grep -q .'
		systemctl disable --now berth-agent berth-server
		rm -rf /etc/berth.d/*cluster* /var/lib/berth/* /var/lib/berth-server ~/.config/berth
	END
	# As NTP would: a certificate is not valid before the server has issued it.
	on h2 "date -s @$(($(on h1 'date +%s') + 60))"
	install_page h2 'berth cluster join TOKEN' "$(berth cluster token create -t '{{.secret}}')"
	install_page h2 'systemctl enable --now berth-agent'
	until_true prints '^kernel$' attribute h2 ovn.datapath
}

# peer NAME NODE NETWORK ADDRESS runs a web server.
peer() { sed "s/NAME/$1/; s/NETWORK/$3/" "$here/peer.hcl" | berth job run -detach -var node="$2" -var address="$4" -; }
reaches() { output_of prints "hello from $2" berth exec "$1" timeout 20 wget -qO- "http://$3:8080"; }

tunnel() {
	peer remote h2 private 10.0.0.8
	reaches remote tenant 10.0.0.7
	reaches tenant remote 10.0.0.8
	on h2 'ip -d link show genev_sys_6081 | grep geneve; [ "$(cat /sys/class/net/genev_sys_6081/statistics/rx_packets)" -gt 0 ]'
}

# The examples use eth1 and eth2, and have the default route.
adapt() { sed "s/eth2/eth3/; s/eth1/eth2/; /^ *[Gg]ateway/d; s/198.51.100.11/198.51.100.1$1/" "$repo/examples/uplinks/$2"; }
install_example() { on "h$1" "mkdir -p $3; base64 -d >$3/${2##*/} <<<$(adapt "$1" "$2" | base64 -w0)"; }

bond_networkd() {
	for file in "$repo"/examples/uplinks/systemd-networkd/*; do install_example 1 "systemd-networkd/${file##*/}" /etc/systemd/network; done
	uplinks h1 'public = "eth1", tagged = "bond0.100"'
	on h1 'networkctl reload; systemctl restart berth-agent'
	until_true prints '^up$' attribute h1 ovn.physical.tagged
}

bond_ifupdown() {
	install_example 2 ifupdown/bond0 /etc/network/interfaces.d
	uplinks h2 'tagged = "bond0.100"'
	on h2 'apt-get install -qq --no-install-recommends ifupdown ifenslave; ifup -a; systemctl restart berth-agent'
	until_true prints '^up$' attribute h2 ovn.physical.tagged
}

# Without a switch between them, both bonds must use the same cable.
use_cable() { for host in h1 h2; do on $host "ip link set bond0 type bond active_slave $1"; done; }

vlan() {
	use_cable eth2
	berth apply -f - <<-END
		network "vlan" {
		  physical { name = "tagged" }
		  subnets = ["10.1.0.0/24"]
		}
	END
	peer left h1 vlan 10.1.0.11
	peer right h2 vlan 10.1.0.12
	reaches left right 10.1.0.12
	on h2 '[ "$(cat /sys/class/net/bond0.100/statistics/rx_packets)" -gt 0 ]'
}

is_whole() { prints '^up$' attribute "$1" uplink.state.bond0.100 && omits bond-degraded berth node status "$1"; }

degraded_bond() {
	for host in h1 h2; do monitor $host 'set_link eth2 off'; done
	for host in h1 h2; do
		output_of prints 'eth2 down' berth node status $host
		output_of prints bond-degraded berth node status $host
	done
	reaches left right 10.1.0.12
	for host in h1 h2; do monitor $host 'set_link eth2 on'; done
	for host in h1 h2; do until_true is_whole $host; done
}

# The placeholder of berth-workloads.service is killed first, which must not prevent a clean shutdown.
reboot_second() {
	local before
	sed s/NAME/second/ "$here/job.hcl" | berth job run -detach -var node=h2 -
	until_true both_running second
	on h2 'kill -KILL "$(cat /sys/fs/cgroup/berth-workloads.service/placeholder/cgroup.procs)"'
	before=$(tasks h2)
	on h2 'systemctl stop berth-agent; systemctl daemon-reload; systemctl start berth-agent'
	until_true berth alloc exec "$(on h2 "basename $allocs/*.process .process")" /bin/true
	same "$(tasks h2)" "$before"
	reboot_with_vm h2
	reaches tenant remote 10.0.0.8
	use_cable eth2
	reaches left right 10.1.0.12
	clean_logs h2
}
