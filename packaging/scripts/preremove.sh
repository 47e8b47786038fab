#!/bin/sh
# On removal, as opposed to an upgrade, dpkg passes "remove" and rpm passes 0.
set -e
case $1 in remove | 0) ;; *) exit 0 ;; esac

if [ -d /run/systemd/system ]; then
	systemctl disable --now berth-agent.service berth-server.service || true
	# OVN's databases outlive the server. Nodes keep forwarding without them.
	systemctl kill berth-server.service 2>/dev/null || true
fi
echo "berth: running workloads, /etc/berth.d, /var/lib/berth and /var/lib/berth-server are kept"
