#!/bin/sh
# action.sh ACTION passes an action and its parameters to the member's ActionServer. This process ends if the member does.
set -eu
dir=$(mktemp -d /secrets/action.XXXXXX)
trap 'rm -r "$dir"' EXIT
env -0 | sed -zn 's/^PARAM_//p' >"$dir/parameters"
echo "$1 $dir" >/secrets/actions
until [ -e "$dir/done" ]; do sleep 0.3; done
cat "$dir/output"
! cat "$dir/error" >&2 2>/dev/null
