package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
)

// TestSlurmMatchesDebians runs the same commands and scripts on Berth and on Debian's Slurm, and compares their output.
func TestSlurmMatchesDebians(t *testing.T) {
	suite.Full(t)
	if why := unable(); why != "" {
		t.Skip(why)
	}
	if _, err := os.Stat(filepath.Join(os.Getenv("UNPACKED"), "slurm/usr/sbin/slurmctld-wlm")); err != nil {
		t.Skip("Slurm is missing in $UNPACKED; make slurm provides it")
	}
	runLogged(t, nil, "bash", "testdata/slurm/compare.sh", filepath.Join(bin, "berth"))
}

// TestSlurmClients runs jobs with unmodified submitit, dask-jobqueue and Snakemake.
func TestSlurmClients(t *testing.T) {
	suite.Full(t)
	runLogged(t, nil, "bash", "testdata/slurm/clients.sh", filepath.Join(bin, "berth"), built(t, "tools/slurm-clients", "slurm-clients"))
}

// TestSlurmApptainer runs Apptainer in jobs, without and with the operator's grant, and its image as a job's container.
func TestSlurmApptainer(t *testing.T) {
	suite.Full(t)
	prefix := built(t, "tools/apptainer-env", "apptainer")
	example, err := filepath.Abs("../examples/slurm/apptainer.sbatch")
	if err != nil {
		t.Fatal(err)
	}
	runLogged(t, nil, "bash", "testdata/slurm/apptainer.sh", filepath.Join(bin, "berth"), prefix, example)
}
