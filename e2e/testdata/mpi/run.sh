#!/bin/bash
# run.sh DIR: the body of TestOpenMPI. It runs in private network and mount namespaces. DIR/nvidia is
# a test NVIDIA driver. The job needs three nodes, and a fourth is the spare for the killed one.
set -euo pipefail
examples=$(realpath ../examples/training) work=$1
cd "$work"
export BERTH_ADDR=198.51.100.1:7461 NO_COLOR=1
declare -A pids

# Tasks see the host's /opt. The mount may hide the compiler, so that runs first.
mpicc -o "$1/allreduce" "$examples/allreduce.c"
mount -t tmpfs -o mode=755 test /opt
cp -L "$(command -v berth)" /opt/berth
cp "$1/allreduce" /opt/allreduce

finish() {
  local code=$?
  if [ $code -ne 0 ]; then berth job status mpi || true; berth logs mpi || true; tail -n 15 ./*.log; fi
  timeout 60 berth job stop -purge -yes mpi >/dev/null || true
  kill "${pids[@]}" 2>/dev/null || true
  wait
  exit $code
}
trap finish EXIT

within() {
  local deadline=$((SECONDS + $1))
  shift
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $deadline ] || { echo "timed out waiting for: $*"; return 1; }
    sleep 0.5
  done
}

agent() { # agent N
  # shellcheck disable=SC2016 # Open MPI identifies nodes by their hostnames
  nsenter --net="/run/netns/n$1" unshare --uts sh -c 'hostname "$0" && exec "$@"' "n$1" berth agent -name "n$1" -data-dir "$work/n$1" -servers $BERTH_ADDR -drivers exec -config agent.hcl >>"n$1.log" 2>&1 &
  pids[n$1]=$!
}
gpus_ready() { [ "$(for n in 1 2 3 4; do berth node device list "n$n"; done | grep -c '^fade:')" -eq 8 ]; }

# member ATTEMPT GROUP FIELD prints a field of the group's first member.
member() { berth alloc status -filter "attempt == $1 and group == \"$2\" and index == 0" -t "{{(index . 0).$3}}"; }
ranks_started() { [ "$(berth alloc logs "$(member "$1" launcher id)" | grep -c 'of 4 started')" -eq 4 ]; }

# ranks_on NODE prints the processes of the MPI ranks in a node's namespace.
ranks_on() { for pid in $(ip netns pids "$1"); do [ "$(cat "/proc/$pid/comm" 2>/dev/null)" != allreduce ] || echo "$pid"; done; }

ip link add fabric up type bridge
ip address add 198.51.100.1/24 dev fabric
for n in 1 2 3 4; do
  ip netns add "n$n"
  ip link add "port$n" up master fabric type veth peer name eth0 netns "n$n"
  ip -n "n$n" -batch - <<END
link set lo up
link set eth0 up
address add 198.51.100.1$n/24 dev eth0
route add default via 198.51.100.1
END
done
cat >agent.hcl <<END
agent {
  dns { disabled = true }
  devices {
    nvidia_driver_root = "$work/nvidia"
    include            = ["fade:0[01]:*"]
  }
}
END
BERTH_INSECURE=true BERTH_SERVER_HEARTBEAT_TTL=20s berth server -bootstrap-expect 1 -name s -data-dir "$work/s" -bind 198.51.100.1 >s.log 2>&1 &
pids[s]=$!
for n in 1 2 3 4; do agent $n; done
within 180 gpus_ready

berth job run -detach -var servers=$BERTH_ADDR -var berth=/opt/berth -var steps=200 "$examples/mpi.hcl"
within 180 ranks_started 1
echo '== killing a rank, which uses the only retry'
kill -KILL "$(ranks_on "$(member 1 worker node_name)" | head -n 1)"
within 180 ranks_started 2

victim=$(member 2 worker node_name)
echo "== killing node $victim, which must not need a retry"
ip netns pids "$victim" | xargs kill -KILL 2>/dev/null || true
berth job wait -timeout 8m mpi
berth job status mpi
berth alloc logs "$(member 3 launcher id)" | grep 'finished 200 steps: the sum over 4 ranks is 10'

echo "== $victim returns, and no GPU stays held"
agent "${victim#n}"
all_free() { [ "$(for n in 1 2 3 4; do berth node topology "n$n"; done | grep -c 'fade:.* free')" -eq 8 ]; }
within 180 all_free
berth job wait mpi
