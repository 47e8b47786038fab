package packs

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/core/apply"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// This file defines the variable INSTALLATION/pack-state, which tells the members of a store how to treat their volumes.

const (
	stateSuffix = "/pack-state"
	// maxVolumeIDs bounds storeState.VolumeIDs.
	maxVolumeIDs = 64
)

// The phases of a store. The first three last until every member has been ready.
const (
	// phaseNew lets the members create empty data.
	phaseNew = "new"
	// phaseRestoring lets them start from a backup.
	phaseRestoring = "restoring"
	// phaseImporting lets them start from the export of a lower format.
	phaseImporting = "importing"
	phaseReady     = "ready"
	// phaseExporting makes them refuse clients.
	phaseExporting = "exporting"
)

// storeState is the content of the variable. Phase is empty if there is none. Lists are separated by commas.
type storeState struct {
	Phase string `json:"phase"`
	// Volume is the prefix of the members' volumes.
	Volume string `json:"volume"`
	// Members lists the indexes of the members that have been ready with the current data.
	Members string `json:"members"`
	// VolumeIDs lists the volumes with which members have been ready, oldest first.
	VolumeIDs string `json:"volume_ids"`
	// Restore identifies the latest restore, so that a member adapts the restored data once.
	Restore string `json:"restore"`
	// Fetched identifies another installation's archive that a restore has fetched, as "INSTALLATION,VOLUME,ID".
	Fetched string `json:"fetched,omitempty"`
	// EmptyArchive is set while the archive cannot have backups, because it is newer than the last ready member.
	EmptyArchive bool `json:"empty_archive,string"`
	// Format is that of the data. EarlierFormat is that of the data that the last import has left, or empty.
	Format        uint32 `json:"format,string"`
	EarlierFormat string `json:"earlier_format"`
	// Import identifies the latest export and its import, as "FORMAT.ID".
	Import string `json:"import"`
}

func parseState(items map[string]string) (s storeState) {
	data, _ := json.Marshal(items) // strings are always valid
	_ = json.Unmarshal(data, &s)   // an invalid item keeps its zero value
	return s
}

func (s storeState) items() (items map[string]string) {
	data, _ := json.Marshal(s) // every field is encoded as a string
	_ = json.Unmarshal(data, &items)
	return items
}

func splitList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

// allMembers returns the value of Members for the indexes below count.
func allMembers(count uint32) string {
	var all []string
	for i := range int(count) {
		all = append(all, strconv.Itoa(i))
	}
	return strings.Join(all, ",")
}

// observe returns the state after members have been ready with some volumes, in a job with count members.
func (s storeState) observe(ready []uint32, volumeIDs []string, count uint32) storeState {
	if s.Phase == "" || len(ready) == 0 {
		return s
	}
	earlier := splitList(s.Members)
	var members []string
	for i := range count { // a member that a scale-down has removed may return without data
		if name := strconv.Itoa(int(i)); slices.Contains(ready, i) || slices.Contains(earlier, name) {
			members = append(members, name)
		}
	}
	if len(members) == 0 {
		return s
	}
	if len(members) == int(count) && s.Phase != phaseExporting {
		s.Phase = phaseReady
	}
	ids := splitList(s.VolumeIDs)
	for _, id := range volumeIDs {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	s.Members, s.VolumeIDs, s.EmptyArchive = strings.Join(members, ","), strings.Join(ids[max(len(ids)-maxVolumeIDs, 0):], ","), false
	return s
}

func (k key) stateID() apply.ID {
	return apply.ID{Kind: "var", Namespace: k.namespace, Name: k.name + stateSuffix}
}

// readState ignores a variable that the installation has not written, such as one from the export of another cluster.
func (s *session) readState(ctx context.Context) (storeState, error) {
	v, err := s.api.Variables.GetVariable(ctx, &berthv1.GetVariableRequest{Namespace: s.namespace, Name: s.stateID().Name})
	switch state := parseState(v.GetItems()); {
	case problem.Is(err, problem.NotFound):
		return storeState{}, nil
	case err != nil || slices.Contains(s.record.GetMembers(), s.stateID().Key()):
		return state, err
	case state.Phase == "":
		return storeState{}, problem.New(problem.Exists, "name", "the pack needs the name of %s for its own state", s.stateID()).WithRemedy("move that variable's items to another")
	}
	return storeState{}, nil
}

func (s *session) writeState(ctx context.Context, state storeState, dryRun bool) error {
	_, err := s.api.Variables.SetVariable(ctx, &berthv1.SetVariableRequest{
		DryRun: dryRun, Variable: &berthv1.Variable{Namespace: s.namespace, Name: s.stateID().Name, Items: state.items()},
	})
	return err
}
