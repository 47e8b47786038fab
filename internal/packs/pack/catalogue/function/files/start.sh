#!/bin/sh
# start.sh COMMAND... runs the server in the function's directory.
set -eu
if [ -e /upload/archive ]; then
	unzip -qo /upload/archive -d /tmp/function || [ $? = 1 ] # 1: warnings, as for Windows' backslashes
	cd /tmp/function
	rm -rf __MACOSX
	[ ! -d "$(ls)" ] || [ -f handler/__init__.py ] || cd ./* # the archive of a directory
else
	cd /local/function
fi
exec "$@"
