package registry

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// Pin returns the job with a digest added to each image from the store. All instances of the version
// then run the same content, and the store knows what to keep. Pin does not modify its argument.
func Pin(view *state.View, job *berthv1.Job) (*berthv1.Job, error) {
	pinned := job
	for gi, g := range job.GetGroups() {
		for ti, t := range g.GetTasks() {
			ref, ok := t.StoreImage()
			if !ok {
				continue
			}
			image, err := findRunnable(view, job.GetNamespace(), ref)
			if err != nil {
				p := *problem.From(err)
				p.Field = "job.groups[" + g.GetName() + "].tasks[" + t.GetName() + "].config.image"
				return nil, &p
			}
			if ref.Digest != "" {
				continue
			}
			if pinned == job {
				pinned = proto.CloneOf(job)
			}
			ref.Tag, ref.Digest = cmp.Or(ref.Tag, "latest"), image.GetDigest()
			pinned.Groups[gi].Tasks[ti].Config.Fields["image"] = structpb.NewStringValue(ref.String())
		}
	}
	return pinned, nil
}

func findRunnable(view *state.View, namespace string, ref berthv1.StoreImage) (*berthv1.ContainerImage, error) {
	switch {
	case strings.Contains(ref.String(), "${"):
		return nil, problem.New(problem.Invalid, "", "an image from the cluster's store cannot be interpolated on the node").WithRemedy("use a literal name, or an HCL variable")
	case ref.Repository == "":
		return nil, problem.New(problem.Invalid, "", "the image's name lacks a namespace").
			WithRemedy("use %s/%s/%.200s", berthv1.StoreRegistry, namespace, ref.Namespace)
	case ref.Namespace != namespace:
		return nil, problem.New(problem.Denied, "", "a job in namespace %q cannot use an image of namespace %.80q", namespace, ref.Namespace).
			WithRemedy("push the image to namespace %q", namespace)
	}
	image, err := Find(view, ref)
	if err == nil && image.GetArtifactType() != "" {
		return nil, problem.New(problem.Invalid, "", "%s is an artifact of type %q, not a container image", ref, image.GetArtifactType())
	}
	return image, err
}
