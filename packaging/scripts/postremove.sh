#!/bin/sh
# Data directories hold VM disks and volumes, so even a purge keeps them.
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi
