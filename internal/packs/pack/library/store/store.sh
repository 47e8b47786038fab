#!/bin/sh
# Tells a member of a store how to treat its volume, which is mounted at /data.
#   may-create    succeeds if the installation may start without data, and otherwise logs why not
#   may-add       is the same for a member whose data no other has. It succeeds until this member has been ready
#   check         fails with the reason while either refuses the start
#   usable        also fails while the volume is full, which a member may not notice until its preallocated files are
#   restoring     succeeds from the start of a restore until this member has been ready
#   restored      succeeds if the volume comes from a backup, and the member has yet to adapt the data
#   adopted       records that it has, or that it needs not
#   exporting     succeeds while the members must refuse clients, because the data is exported for a higher format
#   importing     succeeds from the end of that export until a member has been ready
#   import-id N   prints the ID of the latest export if that was for the format N
#   is SECRET     succeeds if this member has received the value on standard input
set -eu
IFS=: read -r phase restore members import <"${STORE_STATE:-/local/state}"
refused=${TMPDIR:-/tmp}/refused

was_ready() { case ,$members, in *,"$BERTH_ALLOC_INDEX",*) ;; *) return 1 ;; esac }
allow() { exec rm -f "$refused"; }
refuse() {
	[ -e "$refused" ] || echo "$1 If the data is lost, restore a backup, or run: berth pack upgrade $BERTH_JOB_NAME -start-empty" | tee "$refused" >&2
	exit 1
}

case $1 in
may-create)
	[ "$phase" != new ] || [ -n "$members" ] || allow
	refuse "No member has the data of this installation, or too few that have it are running."
	;;
may-add)
	case $phase in new | ready) was_ready || allow ;; esac
	refuse "No member has the data of member $BERTH_ALLOC_INDEX."
	;;
check) ! cat "$refused" 2>/dev/null ;;
usable)
	! cat "$refused" 2>/dev/null || exit 1
	[ $(($(stat -f -c '%a * %S' /data))) -ge 1048576 ] || { echo "No space left on the volume. Upgrade with a larger size." && exit 1; }
	;;
restoring) [ "$phase" = restoring ] && ! was_ready ;;
restored) [ "$phase" = restoring ] && ! was_ready && [ "$(cat /data/restore-id 2>/dev/null)" != "$restore" ] ;;
adopted)
	rm -f "$refused"
	[ "$phase" != restoring ] || { echo "$restore" >/data/restore-id && sync -f /data; }
	;;
exporting) [ "$phase" = exporting ] ;;
importing) [ "$phase" = importing ] && [ -z "$members" ] ;;
import-id) [ "${import%.*}" != "$2" ] || echo "$import" ;;
is) [ "$(cat)" = "$(cat "/secrets/$2")" ] || { echo "This member does not have that value of the secret $2." >&2 && exit 1; } ;;
*) exit 64 ;;
esac
