#!/bin/bash
# Prints the local member's role: primary, secondary, unconfigured or other. mongosh needs seconds to
# start, which is too slow for a check, so this sends the command hello in the wire protocol.
set -eu
exec 3<>"/dev/tcp/127.0.0.1/$BERTH_PORT_CLIENT"

# An OP_MSG of 52 bytes: header, flags, section kind, and the document {hello: 1, $db: "admin"}.
printf '\x34\0\0\0\1\0\0\0\0\0\0\0\xdd\x07\0\0\0\0\0\0\0\x1f\0\0\0\x10hello\0\1\0\0\0\2\x24db\0\6\0\0\0admin\0\0' >&3
length=$(timeout 3 head -c 4 <&3 | od -An -tu4)
# In BSON, a true field is its name, 0 and 1.
case $(timeout 3 head -c $((length - 4)) <&3 | tr '\0\1' '=T') in
*isWritablePrimary=T*) echo primary ;;
*secondary=T*) echo secondary ;;
*isreplicaset=T*) echo unconfigured ;;
*) echo other ;;
esac
