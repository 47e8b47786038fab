package jobspec

import (
	"github.com/berthd/berth/jobspec/internal/schema"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Quantity parses a quantity in job spec notation: a size such as "64GiB" to MiB, or cores such as
// "500m" and "1.5" to millicores.
func Quantity(text string, unit berthv1.Unit) (uint64, error) {
	n, err := schema.ParseQuantity(text, unit)
	if err != nil {
		return 0, err
	}
	return n.Abs, nil
}
