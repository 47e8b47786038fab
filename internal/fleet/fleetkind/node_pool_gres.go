package fleetkind

import (
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
)

const maxGRES = 256

var (
	gresName    = resource.Pattern(`^[\w.+-]{1,64}(:[\w.+-]{1,64})?$`)
	gresMeaning = resource.Pattern(`^(gpu:\w[\w.+ -]{0,63}|\w[\w./-]{0,63})$`)
)

// validateGRES checks a site's names for sbatch --gres.
func validateGRES(names map[string]string) error {
	if len(names) > maxGRES {
		return resource.Invalid("gres", "%d names exceed the limit of %d", len(names), maxGRES)
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		switch meaning := names[name]; {
		case !gresName.MatchString(name) || name == "gpu" || strings.EqualFold(name, "none"):
			return resource.Invalid("gres", "invalid name %.80q", name).WithRemedy(`use a name such as "fpga", or a type such as "gpu:fast"`)
		case !gresMeaning.MatchString(meaning):
			return resource.Invalid("gres", "invalid value %.80q of %q", meaning, name).WithRemedy(`use a kind of device, or a model such as "gpu:H100"`)
		case strings.HasPrefix(name, "gpu:") && meaning != "gpu" && !strings.HasPrefix(meaning, "gpu:"):
			return resource.Invalid("gres", "the GPU type %q does not select GPUs", name).WithRemedy(`use a model such as "gpu:H100"`)
		}
	}
	return nil
}
