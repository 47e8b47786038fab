#!/usr/bin/env bash
# Functions serve behind their load balancers, scale to zero, and survive a broken upgrade.
# pack: function
# image: nodejs unzip
# needs: haproxy
# shellcheck disable=SC2016 # single quotes protect text for other programs
# shellcheck source=e2e/cloudlab/packs.sh
. "$(dirname "$0")/../../cloudlab/packs.sh"

url() { berth get load_balancer "$1" | grep -oE 'https?://[^ ,]+' | first_line; }
call() { curl -ksS --noproxy '*' -m 120 -u "app:$(secret "$1/password")" "$(url "$1")$2" "${@:3}"; }
stopped() { [ -z "$(instances "$1" 2>/dev/null)" ]; }
cd "$LAB"
berth var put shop/env 'GREETING=say "hi"'

cat >handler.py <<'END'
import os, time
async def handler(request, response):
    if "sleep" in request.query:
        print("sleeping")
        time.sleep(int(request.query["sleep"]))
    response.headers["Set-Cookie"] = ["a=1", "b=2"]
    response.status, response.headers["X-Path"] = 201, request.path
    return f"{len(request.body)} {request.json()['n']} {request.query['q']} {os.environ['GREETING']} " + "{{ ${x} }}"
END
cat >handler.js <<'END'
export const handler = async (request, response) => {
  response.headers["Set-Cookie"] = ["a=1", "b=2"];
  [response.status, response.headers["X-Path"]] = [201, request.path];
  return `${request.body.length} ${request.json().n} ${request.query.q} ${process.env.GREETING} ` + "{{ ${x} }}";
};
END
for runtime in python:py node:js; do
	name=${runtime%:*}
	say "A function in $name"
	show berth pack install function "$name" -set runtime="$name" -set cpu=400m -set env_from=shop/env
	prints '"hello": ?"you"' call "$name" '/?name=you'
	show berth pack upgrade "$name" -set-file source="handler.${runtime#*:}"
	for framing in 'X-Unused: 1' 'Transfer-Encoding: chunked'; do
		call "$name" '/a/b?q=x%20y' --http1.1 -i -d '{"n":5}' -H "$framing" >response
		for line in 'HTTP/1.1 201' 'x-path: /a/b' 'set-cookie: b=2' '7 5 x y say "hi" {{ ${x} }}'; do grep -iF "$line" response || fail "$(cat response)"; done
	done
	prints 'the function failed' call "$name" / -d 'not JSON'
	prints unauthorized call "$name" / -u app:wrong
	mentions 'exceeds 16 MiB' call "$name" / --data-binary @<(head -c 17M /dev/zero)
done
berth pack uninstall node

say 'Schedules'
cat >tick.py <<'END'
import os
def handler(request, response):
    response.status = int(os.environ.get("STATUS", 200))
    return f"tick {str(request.scheduled).lower()} {os.environ['GREETING']}"
END
cat >tick.js <<'END'
setInterval(() => {}, 1000);
exports.handler = async (request, response) => {
  response.status = Number(process.env.STATUS ?? 200);
  return `tick ${request.scheduled} ${process.env.GREETING}`;
};
END
last_run_log() { berth job logs "$(berth job status "$1-schedule" | grep -oE "$1-schedule\.[0-9-]+" | sort | tail -n 1)"; }
refused 'cron' berth pack install function never -set schedule=sometimes
for runtime in python:py node:js; do
	name=tick-${runtime%:*}
	show berth pack install function "$name" -set runtime="${runtime%:*}" -set-file source="tick.${runtime#*:}" -set cpu=400m -set env_from=shop/env -set 'schedule=@every 10s'
	until_true prints 'tick true say "hi"' last_run_log "$name"
	prints 'tick false' call "$name" /
	show berth pack upgrade "$name" -set schedule=@yearly -set 'env={STATUS = "500"}'
	refused 'set the status 500' berth pack run "$name" run
	until_true prints degraded berth pack status "$name"
	show berth pack upgrade "$name" -unset schedule
	until_true mentions 'not found' berth job status "$name-schedule"
	note 'A new schedule does not inherit the failure'
	show berth pack upgrade "$name" -set schedule=@yearly
	prints "/$name-schedule +healthy" berth pack status "$name"
	berth pack uninstall "$name"
done

say 'Scaling to zero, and a request that starts an instance'
show berth pack upgrade python -set idle_after=2s -set stop_after=2s
until_true stopped python
prints '^7 5' call python '/?q=1' -d '{"n":5}'

say 'A slow request survives an upgrade'
show berth pack upgrade python -set min=1
prints '^7 5' call python '/?q=1&sleep=52' -d '{"n":5}' &
slow=$!
until_true prints sleeping berth job logs python
show berth pack upgrade python -set 'env={A = "1"}'
wait $slow

say 'A broken upgrade leaves the old version serving'
! show berth pack upgrade python -set source='def handler(' -wait 20s || fail 'a syntax error was deployed'
prints '^7 5' call python '/?q=1' -d '{"n":5}'
show berth pack rollback python

say 'A public function from an archive, with a volume and HTTPS'
mkdir archive
head -c 8M /dev/urandom >archive/model.bin
cat >archive/handler.py <<'END'
import hashlib, shutil
def handler(request, response):
    return hashlib.sha256(open(shutil.copy("model.bin", "/data"), "rb").read()).hexdigest()
END
in_image PACK:function sh -c "cd $LAB/archive && python3 -m zipfile -c ../archive.zip handler.py model.bin"
show berth pack install function big -upload archive=archive.zip -set cpu=400m -set public=true -set size=64MiB
berth certificate ca >ca.pem
prints "$(sha256sum <archive/model.bin | cut -c -64)" curl -sS --noproxy '*' --cacert ca.pem "$(url big)"

say 'An archive of a directory, as Windows writes it'
in_image PACK:function python3 - "$LAB/windows.zip" <<'END'
import sys, zipfile
with zipfile.ZipFile(sys.argv[1], "w") as archive:
    entry = zipfile.ZipInfo("my app\\handler.py")
    entry.create_system = 0
    archive.writestr(entry, "def handler(request, response): return bytearray(b'nested')")
END
show berth pack upgrade big -upload archive=windows.zip
prints nested curl -sS --noproxy '*' --cacert ca.pem "$(url big)"
