// Package slurm holds what the Slurm commands, the servers and the agents share: Slurm's notations for
// times, sizes, arrays, host lists and file names, a job's environment, and its credentials.
package slurm

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"strconv"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// JobPrefix and the ID form the name of a Slurm job's Berth job.
const JobPrefix = "slurm-"

// The groups of a Slurm job. ScriptGroup runs the script, and NodeGroup has the job's other nodes.
const (
	ScriptGroup = "batch"
	NodeGroup   = "node"
)

// The files of stepd.Dir that the commands in a job use.
const (
	// JobFile holds the job's berthv1.SlurmJob, with the key as its only secret.
	JobFile = "job"
	// NodesFile holds its berthv1.GangRoster.
	NodesFile = "nodes"
	// SocketFile serves berthv1.SlurmService with the rights of the job's user.
	SocketFile = "api"
)

// These variables of a submission carry options of the job's container to its nodes. The names are those of pyxis.
const (
	ContainerDirVariable = "PYXIS_CONTAINER_WORKDIR"
	ContainerEnvVariable = "PYXIS_CONTAINER_ENV"
)

// ClusterName is the name of every cluster in Slurm's terms.
const ClusterName = "berth"

// Commands lists the Slurm commands that Berth provides.
var Commands = []string{"sacct", "sacctmgr", "salloc", "sbatch", "scancel", "scontrol", "sinfo", "squeue", "srun", "sshare"}

// JobName returns the name of a Slurm job's Berth job.
func JobName(id uint64) string { return JobPrefix + strconv.FormatUint(id, 10) }

// IDs returns the number of IDs that a job uses.
func IDs(o *berthv1.SlurmOptions) uint32 { return uint32(max(len(o.GetArray()), 1)) }

// Elements returns the positions of the elements that a job runs: the first, and their number.
func Elements(job *berthv1.SlurmJob) (first, n uint32) {
	if job.Element != nil {
		return job.GetElement(), 1
	}
	return 0, IDs(job.GetOptions())
}

// Tasks returns the number of tasks of a job whose nodes the servers have chosen.
func Tasks(o *berthv1.SlurmOptions) uint32 { return max(o.GetTasks(), o.GetNodes()) }

// TasksPerNode returns the highest number of tasks on one node of such a job.
func TasksPerNode(o *berthv1.SlurmOptions) uint32 { return CeilDiv(Tasks(o), o.GetNodes()) }

// GPUsPerNode returns the number of GPUs that each node of such a job is granted.
func GPUsPerNode(o *berthv1.SlurmOptions) uint32 {
	return max(o.GetGpusPerNode(), o.GetGpusPerTask()*TasksPerNode(o), CeilDiv(o.GetGpus(), o.GetNodes()))
}

// CeilDiv returns a divided by b, rounded up. A divisor of 0 counts as 1.
func CeilDiv(a, b uint32) uint32 {
	b = max(b, 1)
	return a/b + min(a%b, 1)
}

// Distribute returns the number of tasks on each node. The first nodes get the remainder.
func Distribute(tasks, nodes uint32) []uint32 {
	counts := make([]uint32, nodes)
	for i := range nodes {
		if counts[i] = tasks / nodes; i < tasks%nodes {
			counts[i]++
		}
	}
	return counts
}

const tokenPrefix = "slurm."

// Token returns the bearer token with which an agent calls the API for an allocation of a job.
func Token(job *berthv1.SlurmJob, allocID string) string {
	mac := hmac.New(sha256.New, job.GetSecrets().GetKey())
	mac.Write([]byte("api " + allocID))
	return tokenPrefix + allocID + "." + hex.EncodeToString(mac.Sum(nil))
}

// TokenAlloc returns the allocation that a token claims to be of. ok is false for other kinds of tokens.
func TokenAlloc(token string) (allocID string, ok bool) {
	rest, ok := strings.CutPrefix(token, tokenPrefix)
	allocID, _, _ = strings.Cut(rest, ".")
	return allocID, ok
}

// Restarts returns how often an allocation's job or array element has been requeued.
func Restarts(a *berthv1.Alloc) uint32 {
	switch {
	case a.GetAttempt() > 0:
		return a.GetAttempt() - 1
	case a.GetPreviousAlloc() != "":
		return uint32(max(len(a.GetReschedules()), 1))
	}
	return 0
}
