#!/bin/bash
# clients.sh BERTH PACKAGES: the body of TestSlurmClients. PACKAGES is a directory with submitit, dask-jobqueue and Snakemake.
# shellcheck source=e2e/testdata/slurm/lab.sh
. "$(dirname "$0")/lab.sh"
cp -r "$2" "$HOME/packages"
chmod -R a+rX "$HOME/packages"
BERTH_SERVER_HEARTBEAT_TTL=5m start_berth -name dev -fake-hardware h100 -fake-nodes 2
ready "$lab/berth" 2
"$lab/berth/berth" namespace apply genomics
PATH=$lab/berth:/usr/bin:/bin PYTHONPATH=$HOME/packages as timeout 15m /usr/bin/python3 -u "$lab/scripts/clients.py" || {
	as "$lab/berth/sacct"
	tail -n 20 ./*.out submitit/*.err
	exit 1
} >&2
