// Package topologyconf converts Slurm's topology.conf to the places of nodes.
//
// A leaf switch becomes a switch, its parents become a spine, and a block becomes an NVLink domain.
package topologyconf

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Error is a mistake in a file.
type Error struct {
	Line  int // from 1; the first line of a continued one
	Cause string
}

func (e *Error) Error() string { return fmt.Sprintf("line %d: %s", e.Line, e.Cause) }

func errorAt(line int, format string, args ...any) error {
	return &Error{Line: line, Cause: fmt.Sprintf(format, args...)}
}

// File is the content of a topology.conf.
type File struct {
	// Places holds the levels that the file defines, by node name.
	Places map[string]*berthv1.NodePlace
	// Notes describe the parts of the file that were merged or dropped.
	Notes []string
}

// Parse converts a file. exists reports whether the cluster has a node of a name. The error is an *Error.
func Parse(text string, exists func(node string) bool) (*File, error) {
	entries, notes, err := readEntries(text)
	if err != nil {
		return nil, err
	}
	f := &File{Places: map[string]*berthv1.NodePlace{}, Notes: notes}
	var switches, blocks []*entry
	for _, e := range entries {
		if e.block {
			blocks = append(blocks, e)
		} else {
			switches = append(switches, e)
		}
	}
	if err := f.addSwitches(switches); err != nil {
		return nil, err
	}
	if err := f.addBlocks(blocks); err != nil {
		return nil, err
	}
	for _, e := range entries {
		for _, node := range e.nodes {
			if !exists(node) {
				return nil, errorAt(e.line, "unknown node %.80q; join it to the cluster, or remove it from the file", node)
			}
		}
	}
	if len(f.Places) == 0 {
		return nil, errorAt(1, "the file has no SwitchName or BlockName line with nodes")
	}
	return f, nil
}

// Apply returns a node's place with the levels that the file defines for the node replaced. current may be nil.
func (f *File) Apply(node string, current *berthv1.NodePlace) *berthv1.NodePlace {
	p, defined := &berthv1.NodePlace{}, f.Places[node]
	if current != nil {
		p = proto.CloneOf(current)
	}
	if defined.GetSwitch() != "" {
		p.Switch, p.Spine = defined.GetSwitch(), defined.GetSpine()
	}
	if defined.GetNvlink() != "" {
		p.Nvlink = defined.GetNvlink()
	}
	return p
}

func (f *File) placeOf(node string) *berthv1.NodePlace {
	if f.Places[node] == nil {
		f.Places[node] = &berthv1.NodePlace{}
	}
	return f.Places[node]
}

func (f *File) note(format string, args ...any) {
	f.Notes = append(f.Notes, fmt.Sprintf(format, args...))
}

func (f *File) addBlocks(blocks []*entry) error {
	byName, err := indexByName(blocks, "block")
	if err != nil {
		return err
	}
	for _, b := range blocks {
		for _, node := range b.nodes {
			p := f.placeOf(node)
			if other := byName[p.GetNvlink()]; other != nil {
				return errorAt(b.line, "node %.80q is already in block %s (line %d)", node, other.name, other.line)
			}
			p.Nvlink = b.name
		}
	}
	return nil
}

func indexByName(entries []*entry, kind string) (map[string]*entry, error) {
	byName := map[string]*entry{}
	for _, e := range entries {
		if first := byName[e.name]; first != nil {
			return nil, errorAt(e.line, "%s %s is already defined on line %d", kind, e.name, first.line)
		}
		byName[e.name] = e
	}
	return byName, nil
}
