package slurm

import (
	"path"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// containerOptions returns the options of pyxis. All steps share the job's container, which has the shared directories.
func (r *request) containerOptions() []option {
	options := []option{
		values("container-mounts=", &r.ContainerMounts), text("container-workdir=", &r.containerDir), text("container-env=", &r.containerEnv),
	}
	options = append(options, harmless("container-name= container-mount-home container-writable")...)
	for i, o := range options {
		options[i].set = func(value string) error { r.containerOption = o.name(); return o.set(value) }
	}
	return slices.Concat(options, []option{text("container-image=", &r.ContainerImage)}, refused("no-container-mount-home"))
}

// resolveContainer makes the paths of the image and the mounts absolute.
func (r *request) resolveContainer(dir string) error {
	image := r.GetContainerImage()
	isFile := !strings.ContainsAny(image, ":#") && slurm.IsImageFile("/"+image) // unlike a tag that ends in .sif
	if !path.IsAbs(image) && (isFile || strings.HasPrefix(image, "./") || strings.HasPrefix(image, "../")) {
		r.ContainerImage = path.Join(dir, image)
	}
	for i, text := range r.GetContainerMounts() {
		m, err := slurm.ParseMount(text, dir)
		if err != nil {
			return invalid("invalid --container-mounts %.80q: %w", text, err)
		}
		r.ContainerMounts[i] = m.String()
	}
	if r.containerDir != "" && !path.IsAbs(r.containerDir) {
		return invalid("invalid --container-workdir %.80q: use an absolute path", r.containerDir)
	}
	return nil
}

// addContainer completes the container of a new job, and adds its options to the job's variables.
func (r *request) addContainer(env slurm.Env, dir string) error {
	if r.containerOption != "" && r.GetContainerImage() == "" {
		return invalid("--%s needs --container-image", r.containerOption)
	}
	for name, value := range map[string]string{slurm.ContainerDirVariable: r.containerDir, slurm.ContainerEnvVariable: r.containerEnv} {
		if delete(env, name); value != "" { // a job that submits another does not pass on its own
			env[name] = value
		}
	}
	return r.resolveContainer(dir)
}

// checkStepContainer refuses a step that needs another container than its job's.
func (r *request) checkStepContainer(job *berthv1.SlurmOptions) error {
	if err := r.resolveContainer(job.GetSubmitDir()); err != nil {
		return err
	}
	switch {
	case r.GetContainerImage() != "" && r.GetContainerImage() != job.GetContainerImage():
		return invalid("a step cannot have its own image; pass --container-image to sbatch")
	case r.containerOption != "" && job.GetContainerImage() == "":
		return invalid("--%s needs a container; pass --container-image to sbatch", r.containerOption)
	case slices.ContainsFunc(r.GetContainerMounts(), func(m string) bool { return !slices.Contains(job.GetContainerMounts(), m) }):
		return invalid("a step cannot have its own mounts; pass --container-mounts to sbatch")
	case r.containerEnv != "":
		return invalid("a step cannot override its image's variables; pass --container-env to sbatch")
	}
	return nil
}
