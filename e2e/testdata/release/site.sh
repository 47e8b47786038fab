# Functions for the scripts that deploy site.hcl. $BERTH_TEST_INPUTS is a directory with busybox.tar and vm.img.
# shellcheck shell=bash source=e2e/cloudlab/postgresql.sh
here=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
. "$here/../../cloudlab/postgresql.sh"
LIMIT=600 INTERVAL=1

# set_up adds tenant networks, public addresses, the shared pool "nas", a backup target and the namespace "shop".
set_up() {
	mkdir "$LAB/nas" "$LAB/backups"
	echo '{"name": "nas"}' >"$LAB/nas/berth-storage.json"
	berth network enable -wait 10m
	berth var put backups password=secret
	berth apply -f "$here/../combinations/operator.hcl" -var lab="$LAB" -wait 10m
	berth apply -f "$examples/../cloud/public.hcl" -wait 10m
}

# site VERB FLAG... applies or deletes the site.
site() { berth "$1" -f "$here/site.hcl" -var image="images.berth/$BERTH_NAMESPACE/busybox:1" -var network=default -var pool=nas "${@:2}"; }

# deploy_site ID starts the site. Afterwards, only its volume has the ID.
deploy_site() {
	berth image import busybox:1 "$BERTH_TEST_INPUTS/busybox.tar"
	berth var put site id="$1"
	site apply -wait 10m
	until_true serves "$1"
	berth var put site id=lost
}

# serves ID succeeds if an outside client receives the ID.
serves() { [ "$(cloudlab on outside curl -sS --noproxy '*' --max-time 20 http://203.0.113.80/id)" = "$1" ]; }
