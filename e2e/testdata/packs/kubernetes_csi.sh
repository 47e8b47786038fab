# The CSI driver passes csi-sanity with an agent that plugs its volumes into a running VM.
# hosts: 2
# needs: berth-csi-sanity qemu-system-x86_64 losetup mkfs.ext4 resize2fs
# shellcheck shell=bash source=e2e/cloudlab/kubernetes.sh
. "$(dirname "$0")/../../cloudlab/kubernetes.sh"

say 'Start a VM in a project, with its token'
blank_image "$LAB/blank.img"
berth image import blank "$LAB/blank.img"
berth project create sanity >/dev/null
export BERTH_NAMESPACE=sanity
BERTH_TOKEN=$(berth project service-account create csi)
export BERTH_TOKEN
berth apply -f - <<'END'
vm "worker" {
  image  = "blank"
  memory = "128MiB"
  disk "root" {
    size = "8MiB"
    bus  = "scsi"
  }
}
END

for access in ${SANITY_ACCESS:-mount block}; do
	say "Run csi-sanity with the access type $access"
	SANITY_ACCESS=$access SANITY_VM=worker SANITY_DATA_DIR=$LAB/$(berth vm status -t '{{.host}}' worker)/agent berth-csi-sanity -ginkgo.no-color
done
