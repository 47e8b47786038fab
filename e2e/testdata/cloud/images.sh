# A tenant imports an image and clones its VM. Another tenant cannot reach the disks.
# shellcheck shell=bash
# shellcheck source=e2e/cloudlab/lib.sh
. cloudlab/lib.sh
cd "$LAB" || exit
berth namespace apply red
berth namespace apply blue
red_token=$(berth token create -t '{{.secret}}' alice developer:red)
blue_token=$(berth token create -t '{{.secret}}' bob developer:blue)
red() { BERTH_TOKEN=$red_token BERTH_NAMESPACE=red berth "$@"; }
blue() { BERTH_TOKEN=$blue_token BERTH_NAMESPACE=blue berth "$@"; }
refused() { if "${@:2}" 2>error; then fail "not refused: ${*:2}"; fi && { grep -E -- "$1" error || fail "$(cat error)"; }; }
vm() {
	cat <<END
job "vm" {
  group "vm" {
    task "vm" {
      driver       = "qemu"
      kill_timeout = "1s"
      config {
        image = "$1"
        accel = "tcg"
      }
      resources {
        cpu    = "100m"
        memory = "64MiB"
      }
    }
  }
}
END
}
running() { red alloc list -t '{{range .}}{{println .job .status .id}}{{end}}' | sed -n "s/^$1 running //p" | grep .; }

# The boot sector halts the CPU.
{ printf '\xfa\xf4' && head -c 508 /dev/zero && printf '\x55\xaa'; } >disk.img
truncate -s 1M disk.img
red image import disk disk.img
prints red red image inspect -t '{{.namespace}}' disk
vm disk >red.hcl
red job run -detach red.hcl
until_true running vm
red alloc clone -detach "$(running vm)" twin
until_true running twin

clone=clone-twin@$(red image inspect -t '{{.digest}}' clone-twin)
[[ $(blue image list -n '*') != *clone-twin* ]] || fail "blue lists the clone's disk"
for image in clone-twin "$clone"; do
	refused 'not found' blue image inspect "$image"
	vm "$image" >blue.hcl
	refused 'not found' blue job run -detach blue.hcl
	refused 'not found' blue volume create -image "$image" copy
done

# An operator's image is shared in any namespace, unless it is private. The disks of its clones are private.
berth image import -n red common disk.img
berth image import -n red -private own disk.img
berth alloc clone -n red -detach "$(running vm)" third
blue image inspect common
refused 'not found' blue image inspect own
refused 'not found' blue image inspect clone-third
berth image inspect -n red clone-third

# The job of this clone is refused after its disks were copied.
refused . red alloc clone -detach "$(running vm)" .invalid
[[ $(red image list) != *invalid* ]] || fail "a failed clone has left an image"
