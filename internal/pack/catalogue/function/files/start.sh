#!/bin/sh
# start.sh COMMAND... runs the server in the function's directory.
set -eu
if [ -e /upload/archive ]; then
	unzip -q /upload/archive -d /tmp/function
	cd /tmp/function
else
	cd /local/function
fi
exec "$@"
