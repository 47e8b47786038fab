# Functions for the tests of the Kubernetes pack. The programs are those of `make kubernetes`.
# shellcheck shell=bash source=e2e/cloudlab/packs.sh
. "$(dirname "${BASH_SOURCE[0]}")/packs.sh"
export KUBECONFIG=$LAB/kubeconfig KUBECACHEDIR=$LAB/kube-cache LIMIT=900
old=1.33.4 new=1.34.3

# serve_releases ADDRESS serves both versions with the layout of dl.k8s.io, and sets release.
serve_releases() {
	local version dir
	for version in $old $new; do
		dir=$LAB/release/v$version/bin/linux/$(dpkg --print-architecture)
		mkdir -p "$dir"
		ln -s "$(dirname "$(realpath "$(command -v "kubelet-$version")")")"/kube{let,-*} "$(command -v kubectl)" "$dir"
	done
	python3 -m http.server --bind "$1" --directory "$LAB/release" 8000 >/dev/null 2>&1 &
	release=http://$1:8000
	until_true curl -fs "$release"
}

# blank_image FILE writes a disk whose boot sector idles, and powers off when ACPI reports the power button.
blank_image() {
	printf '\xba\x02\x06\xb8\x00\x01\xef\xfb\xf4\xba\x00\x06\xed\xf6\xc4\x01\x74\xf5\xba\x04\x06\xb8\x00\x20\xef\xeb\xfe' >"$1"
	truncate -s 510 "$1"
	printf '\x55\xaa' >>"$1"
	truncate -s 1M "$1"
}
