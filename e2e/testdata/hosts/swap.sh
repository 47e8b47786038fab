# shellcheck shell=dash
# The serial number of the swap disk selects the cgroup version.
{ mkswap /dev/vda && swapon /dev/vda; } || fail 'enabling swap'
memory=/sys/fs/cgroup usage=memory.current
if [ "$(cat /sys/block/vda/serial)" = v1 ]; then
	umount /sys/fs/cgroup
	mount -t tmpfs cgroup /sys/fs/cgroup
	for controller in cpu cpuacct cpuset memory pids blkio devices freezer; do
		mkdir /sys/fs/cgroup/$controller
		mount -t cgroup -o $controller cgroup /sys/fs/cgroup/$controller || fail "mounting $controller"
	done
	memory=/sys/fs/cgroup/memory usage=memory.usage_in_bytes
fi
start_agent -drivers exec

# dd holds 48 MiB of random data, which is read back after the instance has been woken.
run <<'END'
job "web" {
  group "web" {
    count = 1
    scaling {
      max     = 1
      standby = 1
    }
    network {
      port "http" {}
    }
    service "web" {
      port = "http"
      check "tcp" { interval = "2s" }
    }
    task "web" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo answered >index.html; dd if=/dev/urandom bs=48M count=1 iflag=fullblock | { dd bs=1 count=1 of=/dev/null; httpd -p $BERTH_PORT_http; until [ -e read ]; do sleep 5; done; cat >/dev/null && echo read 48 MiB back >result; sleep 9999; }"]
      }
      resources { memory = "96MiB" }
    }
  }
}
END
expect '1/1 \+1 standby' berth job status
berth alloc status -filter 'index == 0' -t '{{range .}}{{.id}} {{range .tasks}}{{.pid}}{{end}} {{range .assignment.ports}}{{.port}}{{end}}{{end}}' >/tmp/first
read -r id pid port </tmp/first
group=$(find $memory -type d -name "$id*")
active=$(cat "$group/$usage")
[ "$active" -gt $((48 << 20)) ] || fail "the active instance uses only $active bytes"

berth job scale -detach web web 0 || fail 'job scale'
expect 'resident, [1-9][0-9] MiB in swap' berth alloc status "$id"
grep 'reduced grant, and 86 MiB of swap' /tmp/out || fail 'the grant reserves no swap'
expect answered wget -qO- "http://127.0.0.1:$port/"
standby=$(cat "$group/$usage")
echo "RESULT: active $((active >> 10)) KiB, on standby $((standby >> 10)) KiB, $((standby * 1000 / active / 10)).$((standby * 1000 / active % 10))%"
[ $((standby * 10)) -le "$active" ] || fail 'a standby instance holds more than 10% of its active memory'

berth job scale -detach web web 1 || fail 'job scale'
expect woken berth alloc status "$id"
touch "$(dirname "$(find "/data/allocs/$id" -name index.html)")/read"
expect '^read 48 MiB back$' find "/data/allocs/$id" -name result -exec cat {} +
kill -0 "$pid" || fail 'the task was restarted'
