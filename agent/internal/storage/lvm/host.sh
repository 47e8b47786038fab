#!/bin/sh
# The steps that must complete without the agent. The arguments are an action and a volume group.
dir=${0%/*} action=$1 vg=$2
shift 2
export LVM_SYSTEM_DIR="$dir" LVM_SUPPRESS_FD_WARNINGS=1 LC_ALL=C PATH="$PATH:/usr/sbin:/usr/bin:/sbin:/bin"

exists() { grep -qsxF "$1" /sys/block/dm-*/dm/name; }
# cut_off makes devices fail all I/O. It returns when the requests in flight have completed.
# Neither function waits for udev, whose workers may hang on the lost LUN until the watchdog fires.
cut_off() { dmsetup wipe_table --force --nolockfs --noflush --noudevsync "$@"; }
remove() { dmsetup remove --verifyudev --noudevsync --deferred "$@"; }
# for_all FUNCTION DEVICE... starts only one process, unless a device has disappeared.
for_all() {
	step=$1
	shift
	[ $# -eq 0 ] || "$step" "$@" || for name; do "$step" "$name" || ! exists "$name" || return; done
}
lvm() {
	sub=$1
	shift
	command lvm "$sub" --config "devices{filter=[\"a|^${device}\$|\",\"r|.*|\"]}" "$@"
}

# load WINDOW TABLE [--readonly] creates a window, or replaces its table and prints the old one's last status.
load() {
	window=$1 table=$2 key=${1#"$vg".}
	shift 2
	if [ "${key%%.*}" = w ] && [ ! -e "/dev/$vg/$key" ]; then
		echo 'the node was fenced' >&2
		return 1
	fi
	if ! exists "$window"; then
		# LVM never scans a device with this prefix, whatever the host's configuration.
		dmsetup create --verifyudev "$@" "$window" --uuid "CRYPT-TEMP-$window" --table "$table"
		return
	fi
	case $(dmsetup table "$window") in
	*' linear '* | *' mirror '*) ;;
	*) echo 'the volume was cut off' >&2 && return 1 ;;
	esac
	dmsetup reload "$@" "$window" --table "$table" || return
	dmsetup suspend --nolockfs --noflush "$window"
	dmsetup status --noflush "$window"
	dmsetup resume "$window"
}

# obey releases the locks of a fenced writer, once its window can write no more. The writer's own lock ends the fence.
obey() {
	[ -e "/dev/$vg/$1" ] || return 0
	! exists "$vg.$1" || cut_off "$vg.$1" || return
	id=${1#w.} && id=${id%.*}
	[ ! -e "/dev/$vg/c.$id" ] || lvm lvchange -an "$vg/c.$id" || return
	lvm lvchange -an "$vg/$1" || return
	lvm lvchange -an "$vg/v.$id" || : # a reader may have it open
}

case $action in
load) { flock 9 && load "$@"; } 9>"$dir/$vg/windows" ;;
keep)
	seen=
	while sleep 5; do
		set -- "/dev/$vg"/w.*
		[ -e "$1" ] || continue
		# Each change of the metadata rewrites its header, which is in the LUN's second page.
		read -r device <"$dir/$vg/device"
		header=$(dd if="$device" iflag=direct bs=128K count=1 status=none | cksum)
		[ "$header" != "$seen" ] || continue
		fenced=$(lvm lvs --nolocking --noheadings --options lv_name --select 'lv_tags={"state=fenced"}' "$vg") || continue
		seen=$header
		for writer in $fenced; do
			{ flock 9 && obey "$writer"; } 9>"$dir/$vg/windows" || seen=
		done
	done
	;;
kill)
	# sanlock runs this when it cannot renew the lease. Unless it succeeds in time, the watchdog resets the host.
	: >"$dir/$vg/killed" || exit
	names=$(dmsetup info --columns --noheadings --options name) || exit
	windows='' lvs=''
	for name in $names; do
		case $name in
		"$vg-lvmlock") ;;
		"$vg".*) windows="$windows $name" ;;
		"$vg"-*) lvs="$lvs $name" ;;
		esac
	done
	# shellcheck disable=SC2086 # lists of names
	for_all cut_off $windows $lvs && for_all remove $lvs
	;;
esac
