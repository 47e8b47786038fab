package haproxy

import (
	"context"
	"strings"
)

// Denial is a service and a caller's SPIFFE ID, which is empty if the caller has none.
type Denial struct{ Service, Caller string }

// Denied counts the calls that a worker's policies did not allow. inbound is its Config.Inbound. A count
// restarts after an hour without such calls.
func (c Client) Denied(ctx context.Context, pid int, inbound map[string]string) (map[Denial]uint64, error) {
	counts := map[Denial]uint64{}
	for name, service := range inbound {
		byCaller, err := c.counters(ctx, pid, name+"_service")
		if err != nil {
			return nil, err
		}
		for key, n := range byCaller {
			if caller, ok := strings.CutSuffix(key, "/"); ok {
				counts[Denial{service, caller}] = n
			}
		}
	}
	return counts, nil
}
