package slurm

import (
	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// agentFeature names a feature in a request's secrets that older agents lack, or returns "".
func agentFeature(q *berthv1.SubmitSlurmJobRequest) string {
	env, args := slurm.EnvOf(q.GetSecrets().GetEnvironment()), q.GetSecrets().GetArgs()
	switch o := q.GetOptions(); {
	case o.GetInteractive() && len(args) > 0 && args[0] == stepd.BinDir+"/salloc":
		return "salloc"
	case o.GetContainerImage() == "":
	case slurm.IsImageFile(o.GetContainerImage()):
		return "an image file"
	case env[slurm.ContainerDirVariable] != "":
		return "--container-workdir"
	case env[slurm.ContainerEnvVariable] != "":
		return "--container-env"
	}
	return ""
}

// agentMeta returns the job meta that keeps a request off older agents, because the scheduler cannot read the secrets.
// It refuses the request while a server would ignore that meta.
func (s *Service) agentMeta(q *berthv1.SubmitSlurmJobRequest) (map[string]string, error) {
	feature := agentFeature(q)
	if feature == "" {
		return nil, nil
	}
	return map[string]string{tenancy.SlurmFeatureKey: feature}, s.Require(berthv1.Requirement{Level: tenancy.SlurmLevel, Feature: feature})
}
