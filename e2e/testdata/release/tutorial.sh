#!/usr/bin/env bash
# Provides what docs/start/private-cloud.md expects, and runs its commands from $BERTH_TEST_INPUTS/steps.sh.
# That directory also has vm.img and the test driver for NVIDIA GPUs. The lab must have CLOUDLAB_EMPTY=1.
# hosts: 3
# pack: postgresql
# shellcheck disable=SC2317 source=e2e/cloudlab/packs.sh
. "$(dirname "$0")/../../cloudlab/packs.sh"

# Each host gets its own /etc, /var/lib and home directory, an empty disk, and the share for backups.
mkdir "$LAB/backups" "$LAB/home"
for host in $lab_hosts; do
	add_disk "$host" sdb
	# shellcheck disable=SC2016 # expanded on the host
	cloudlab on "$host" sh -ec 'cd "$LAB/$0"
		for dir in etc var/lib mnt; do
			mkdir -p upper/$dir work/$dir
			mount -t overlay overlay -o lowerdir=/$dir,upperdir=upper/$dir,workdir=work/$dir /$dir
		done
		mkdir -p agent server home /etc/berth.d /var/lib/berth /var/lib/berth-server /mnt/backups
		mount --bind agent /var/lib/berth
		mount --bind server /var/lib/berth-server
		mount --bind ../backups /mnt/backups
		cp ../config/* /etc/berth.d' "$host"
done
cloudlab on h3 tee /etc/berth.d/gpus.hcl >/dev/null <<END
agent {
  devices {
    nvidia_driver_root = "$BERTH_TEST_INPUTS/nvidia"
    include            = ["fade:*"]
  }
}
END
ln -s "$BERTH_TEST_INPUTS/nvidia/bin/berth-device-nvidia" "$LAB/bin"

# The hosts have no systemd and no SSH server.
cat >"$LAB/bin/systemctl" <<'END'
#!/bin/sh
dir=$LAB/$(hostname)
case "$*" in
'enable --now berth-server') BERTH_DATA_DIR=/var/lib/berth-server setsid -f berth server </dev/null >>"$dir/server.log" 2>&1 ;;
'enable --now berth-agent') BERTH_AGENT_DISK_DIR=$dir/disks setsid -f berth agent </dev/null >>"$dir/agent.log" 2>&1 ;;
*) exit 1 ;;
esac
END
chmod +x "$LAB/bin/systemctl"
ssh() { HOME=$LAB/$1/home cloudlab on "$1" sh -c "${*:2}"; }
psql() { ON=outside in_image PACK:postgresql psql "$@"; }

printf '127.0.0.1 localhost\n192.0.2.1 h1\n192.0.2.2 h2\n192.0.2.3 h3\n' >"$LAB/hosts"
mount --bind "$LAB/hosts" /etc/hosts
python3 -uc '
import http.server
class Hook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.rfile.read(int(self.headers["Content-Length"])).decode())
        self.send_response(204)
        self.end_headers()
http.server.HTTPServer(("192.0.2.254", 8080), Hook).serve_forever()' >"$LAB/alerts" 2>&1 &

unset BERTH_ADDR BERTH_TOKEN BERTH_CACERT BERTH_LOGIN_FILE XDG_CONFIG_HOME
export HOME=$LAB/home
cd "$HOME"
mkdir .ssh
ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519
eval "$(ssh-agent -a "$LAB/ssh-agent")" # ssh ignores $HOME
ssh-add .ssh/id_ed25519
cp "$BERTH_TEST_INPUTS/vm.img" linux.img
set +o pipefail # as in the reader's shell
# shellcheck source=/dev/null
. "$BERTH_TEST_INPUTS/steps.sh"
until_true grep job/shop/broken/health "$LAB/alerts"
