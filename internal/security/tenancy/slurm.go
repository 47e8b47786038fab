package tenancy

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// SlurmLevel is the feature level of the agents that apply a Slurm job's container options and login
// environment, and that run salloc.
const SlurmLevel = 5

// SlurmFeatureKey is the key in a Slurm job's meta that names a feature of SlurmLevel which only the job's
// encrypted secrets show. It is part of the stored format.
const SlurmFeatureKey = "slurm_agent_feature"

// slurmFeature names a feature of a Slurm job that needs an agent of SlurmLevel, or returns "". The options that only
// servers apply need none, so a hold does not make a running job's node ineligible.
func slurmFeature(job *berthv1.Job) string {
	switch o := job.GetSlurm().GetOptions(); {
	case o == nil:
		return ""
	case len(o.GetContainerMounts()) > 0:
		return "--container-mounts"
	case o.GetLoginEnvironment():
		return "the login environment"
	}
	return job.GetMeta()[SlurmFeatureKey]
}
