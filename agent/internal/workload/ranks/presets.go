package ranks

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// presetEnv returns the variables of the group's gang_preset.
func presetEnv(t *hook.Task, roster *berthv1.GangRoster) (map[string]string, error) {
	switch t.Group.GetGangPreset() {
	case "torchrun":
		return torchrunEnv(t, roster), nil
	case "openmpi":
		if !complete(roster) {
			return nil, problem.New(problem.Unsupported, "gang_preset", "a gang of %d members is too large for a hostfile", roster.GetSize())
		}
		path, err := write(t, "mpi-hostfile", openMPIHostfile(roster))
		// The first name is that of Open MPI 4, and the second that of Open MPI 5.
		return map[string]string{"OMPI_MCA_orte_default_hostfile": path, "PRTE_MCA_prte_default_hostfile": path}, err
	}
	return nil, nil
}

// torchrunEnv returns the defaults of torchrun's flags, which it reads from PET_ variables, and the
// variables of torch.distributed for a program that runs without torchrun.
func torchrunEnv(t *hook.Task, roster *berthv1.GangRoster) map[string]string {
	leader, rank, size := roster.GetMembers()[0], decimal(roster.GetRank()), decimal(roster.GetSize())
	var gpus uint32
	for _, d := range t.Resolved.Grant.GetDevices() {
		if d.GetKind() == "gpu" {
			gpus++
		}
	}
	env := map[string]string{
		"PET_NNODES": size, "PET_NODE_RANK": rank, "PET_NPROC_PER_NODE": decimal(max(gpus, 1)), "PET_MASTER_ADDR": leader.GetAddress(),
		"WORLD_SIZE": size, "RANK": rank, "NODE_RANK": rank, "MASTER_ADDR": leader.GetAddress(),
	}
	if port := leader.GetPort(); port != 0 {
		env["PET_MASTER_PORT"], env["MASTER_PORT"] = decimal(port), decimal(port)
	}
	// By default, a checkpoint signal kills torchrun, and one that it forwards leaves the workers 30 s.
	if c := t.Group.GetCheckpoint(); c != nil {
		signals := []string{"SIGTERM", "SIGINT", "SIGHUP", "SIGQUIT"}
		if !slices.Contains(signals, c.GetSignal()) {
			signals = append(signals, c.GetSignal())
		}
		env["PET_SIGNALS_TO_HANDLE"] = strings.Join(signals, ",")
		env["PET_SHUTDOWN_TIMEOUT"] = decimal(uint32(math.Ceil(c.GetGrace().AsDuration().Seconds())))
	}
	return env
}

// openMPIHostfile lists each node once, with one slot per GPU, or per member that has no GPU. The
// port is where mpirun connects with ssh. A launcher without GPUs runs no ranks, unless the gang
// has only launchers.
func openMPIHostfile(roster *berthv1.GangRoster) string {
	idle := func(m *berthv1.GangMember) bool { return m.GetLauncher() && m.GetGpus() == 0 }
	workers := slices.DeleteFunc(slices.Clone(roster.GetMembers()), idle)
	if len(workers) == 0 {
		workers = roster.GetMembers()
	}
	var hosts []*berthv1.GangMember
	slots := map[string]uint32{}
	for _, m := range workers {
		if slots[m.GetAddress()] == 0 {
			hosts = append(hosts, m)
		}
		slots[m.GetAddress()] += max(m.GetGpus(), 1)
	}
	var b strings.Builder
	for _, m := range hosts {
		fmt.Fprintf(&b, "%s slots=%d", m.GetAddress(), slots[m.GetAddress()])
		if m.GetPort() != 0 {
			fmt.Fprintf(&b, " port=%d", m.GetPort())
		}
		b.WriteString("\n")
	}
	return b.String()
}
