package ceph

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// removeOSD takes the next step in the removal of an OSD. It returns nil once the OSD has left the
// cluster, and otherwise what it waits for.
func (c client) removeOSD(ctx context.Context, o osdEntry, copies, remainingHosts uint32) error {
	id := strconv.Itoa(o.ID)
	if o.Up == 0 {
		groups, err := c.placementGroups(ctx)
		if err != nil {
			return err
		}
		if copies > 0 && !servesWithout(groups, o.ID) {
			return errors.New("the disk is down, and Ceph has not confirmed that other disks have all of its data")
		}
		return c.do(ctx, "osd purge "+id+" --yes-i-really-mean-it")
	}
	if remainingHosts < copies {
		return fmt.Errorf("%d copies need disks on %[1]d hosts, or in %[1]d racks if they are spread over racks; add a disk or a host first", copies)
	}
	if o.In == 1 {
		if err := c.do(ctx, "osd out "+id); err != nil {
			return err
		}
	}
	// With JSON, the command succeeds even if the OSD is still needed.
	var answer struct {
		Safe []int `json:"safe_to_destroy"`
	}
	if c.query(ctx, &answer, "osd", "safe-to-destroy", id) != nil || !slices.Contains(answer.Safe, o.ID) {
		return errors.New("moving its data to other disks")
	}
	return c.do(ctx, "osd add-noup "+id, "osd down "+id, "osd purge "+id+" --yes-i-really-mean-it")
}

// settledStates are those of a placement group whose acting OSDs have all of its objects.
var settledStates = []string{"active", "clean", "undersized", "degraded", "remapped", "scrubbing", "deep", "snaptrim", "snaptrim_wait"}

// servesWithout reports whether other OSDs have and serve all data. Ceph's own check cannot pass
// while there are too few hosts to restore every copy.
func servesWithout(groups []placementGroup, id int) bool {
	unsettled := func(state string) bool { return !slices.Contains(settledStates, state) }
	return len(groups) > 0 && !slices.ContainsFunc(groups, func(g placementGroup) bool {
		return slices.Contains(g.Acting, id) || !hasState(g.State, "active") || slices.ContainsFunc(strings.Split(g.State, "+"), unsettled)
	})
}
