package topologyconf

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/fleet/place"
	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func exists(node string) bool { return node != "stranger" }

// describe lists each place with its nodes, and then the notes.
func describe(f *File) string {
	nodes := map[string][]string{}
	for _, node := range slices.SortedFunc(maps.Keys(f.Places), place.CompareNames) {
		p := place.Format(f.Places[node])
		nodes[p] = append(nodes[p], node)
	}
	var lines []string
	for p, names := range nodes {
		lines = append(lines, slurm.CompressHosts(names)+": "+p)
	}
	slices.Sort(lines)
	return strings.Join(append(lines, f.Notes...), "\n")
}

const twoLeaves = "SwitchName=l1 Nodes=n[1-2]\nSwitchName=l2 Nodes=n[3-4]\n"

var validFiles = map[string]struct{ text, want string }{
	"tree": {twoLeaves + "SwitchName=s Switches=l[1-2]", "n[1-2]: spine s, switch l1\nn[3-4]: spine s, switch l2"},
	"syntax": {
		"# racks\r\n\r\n  SWITCHNAME = l1 \\ # first\r\n nodes=n1,\\\n   n2,n2 LinkSpeed=100 # end\nswitchname=s\tSwitches=\"l1\" \\",
		"n[1-2]: spine s, switch l1\nDropped LinkSpeed, which does not affect placement.",
	},
	"incomplete fat tree": {
		twoLeaves + "SwitchName=l3 Nodes=n5\nSwitchName=s1 Switches=l[1-2]\nSwitchName=s2 Switches=l[2-3]",
		"n5: spine s[1-2], switch l3\nn[1-2]: spine s[1-2], switch l1\nn[3-4]: spine s[1-2], switch l2",
	},
	"three levels": {
		"SwitchName=core Switches=s[1-2],l[1-2]\nSwitchName=s1 Switches=l1\nSwitchName=s2 Switches=l2\n" + twoLeaves,
		"n[1-2]: spine s1, switch l1\nn[3-4]: spine s2, switch l2\n" +
			"Dropped the switches above the spines: core. All spines of a zone count as equally far apart.",
	},
	"leaf at the root": {
		twoLeaves + "SwitchName=s1 Switches=l1\nSwitchName=core Switches=s1,l2", "n[1-2]: spine s1, switch l1\nn[3-4]: spine core, switch l2",
	},
	"rails": {
		twoLeaves + "SwitchName=l3 Nodes=n2,n1\nSwitchName=l4 Nodes=n[3-4]\nSwitchName=a Switches=l[1-2]\nSwitchName=b Switches=l[3-4]",
		"n[1-2]: spine a,b, switch l[1,3]\nn[3-4]: spine a,b, switch l[2,4]\nLeaves with the same nodes count as one switch: l[1-4].",
	},
	"unconnected": {
		twoLeaves, "n[1-2]: switch l1\nn[3-4]: switch l2\nThe file has 2 unconnected trees. A gang may span them, unless they are in different node pools.",
	},
	"blocks": {
		"BlockName=b1 Nodes=n[1-2]\nBlockName=spare\nBlockSizes=2,4\nSwitchName=l1 Nodes=n[2-3]",
		"n1: nvlink b1\nn2: switch l1, nvlink b1\nn3: switch l1\nDropped BlockSizes: each block is one NVLink domain, and blocks are not grouped.",
	},
}

func TestParse(t *testing.T) {
	for name, tc := range validFiles {
		if f, err := Parse(tc.text, exists); err != nil {
			t.Errorf("%s: %v", name, err)
		} else if got := describe(f); got != tc.want {
			t.Errorf("%s: got\n%s\nwant\n%s", name, got, tc.want)
		}
	}
}

// invalidLines maps the third line of a file to its error.
var invalidLines = map[string]string{
	"SwitchName=s Switches=s":                          "line 3: switch s forms a loop",
	"SwitchName=a Switches=b\nSwitchName=b Switches=a": "line 4: switch b forms a loop: it lists a (line 3)",
	"SwitchName=s Switches=l[1-3]":                     `line 3: unknown switch "l3"`,
	"SwitchName=l3 \\\n Nodes=stranger":                `line 3: unknown node "stranger"`,
	"BlockName=b Nodes=stranger":                       `line 3: unknown node "stranger"`,
	"SwitchName=l3 Nodes=n[2-3]":                       `line 3: node "n2" is also under switch l1 (line 1)`,
	"SwitchName=l3 Nodes=n1":                           `line 3: node "n1" is also under switch l1 (line 1)`,
	"SwitchName=l2 Nodes=n9":                           "line 3: switch l2 is already defined on line 2",
	"BlockName=a Nodes=n1\nBlockName=b Nodes=n1":       `line 4: node "n1" is already in block a (line 3)`,
	"BlockName=a\nBlockName=a":                         "line 4: block a is already defined",
	"SwitchName=s":                                     "line 3: switch s needs either Nodes or Switches",
	"SwitchName=s Nodes=n9 Switches=l1":                "line 3: switch s needs either Nodes or Switches",
	"SwitchName=s Nodes=n[9":                           "line 3: invalid Nodes",
	"SwitchName=s Nodes=n[1-999999999]":                "line 3: invalid Nodes",
	"SwitchName=s Nodes=n8 nodes=n9":                   "line 3: nodes is set twice",
	"SwitchName=s Nodes=n8, n9":                        `line 3: expected KEY=VALUE at "n9"`,
	"SwitchName= Nodes=n9":                             "line 3: expected KEY=VALUE",
	"SwitchName=s Swithces=l1":                         "line 3: Swithces is not a setting of a SwitchName line",
	"SwitchName=s[1-2] Switches=l1":                    "line 3: s[1-2] is a list",
	"SwitchName=\"a b\" Switches=l1":                   "line 3: the name \"a b\" contains a space",
	"Nodes=n9":                                         "line 3: a line must start with SwitchName",
	"Include more.conf":                                "line 3: includes are not followed",
}

func TestParseRefuses(t *testing.T) {
	refused := func(text, want string) {
		t.Helper()
		if _, err := Parse(text, exists); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%.200q: got %v, want %s", text, err, want)
		}
	}
	for line, want := range invalidLines {
		refused(twoLeaves+line, want)
	}
	refused("# nothing\n", "line 1: the file has no SwitchName")
	refused(strings.Repeat("BlockName=b Nodes=n[1-60000]\n", 100), "line 9: the file's lists have more than")
}

func TestLongNamesStayDistinct(t *testing.T) {
	text := twoLeaves
	for i := range 8 {
		text += fmt.Sprintf("SwitchName=%s%c Switches=l%d\n", strings.Repeat("s", place.MaxName-1), 'a'+i, 1+i%2)
	}
	f, err := Parse(text, exists)
	if err != nil {
		t.Fatal(err)
	}
	if a, b := f.Places["n1"].GetSpine(), f.Places["n3"].GetSpine(); a == b || place.CheckName(a) != nil {
		t.Errorf("the spines are %q and %q", a, b)
	}
}

func TestApplyKeepsOtherLevels(t *testing.T) {
	f, err := Parse("SwitchName=l1 Nodes=n1\nBlockName=b1 Nodes=n2", exists)
	if err != nil {
		t.Fatal(err)
	}
	current := &berthv1.NodePlace{Zone: "z", Spine: "s", Switch: "l", Nvlink: "b"}
	for node, want := range map[string]string{"n1": "zone z, switch l1, nvlink b", "n2": "zone z, spine s, switch l, nvlink b1"} {
		if got := place.Format(f.Apply(node, current)); got != want {
			t.Errorf("%s: got %s, want %s", node, got, want)
		}
	}
}

func TestExample(t *testing.T) {
	text, err := os.ReadFile("../../../../examples/slurm/topology.conf")
	if err != nil {
		t.Fatal(err)
	}
	if f, err := Parse(string(text), exists); err != nil || len(f.Places) != 8 || len(f.Notes) > 0 {
		t.Errorf("got %v, %v", f, err)
	}
}

// FuzzParse checks that an error names a line of the file, and that a result is a tree with valid names.
func FuzzParse(f *testing.F) {
	for _, tc := range validFiles {
		f.Add(tc.text)
	}
	for line := range invalidLines {
		f.Add(twoLeaves + line)
	}
	f.Fuzz(func(t *testing.T, text string) {
		file, err := Parse(text, exists)
		if err != nil {
			if e, ok := errors.AsType[*Error](err); !ok || e.Line < 1 || e.Line > strings.Count(text, "\n")+1 {
				t.Fatalf("the error names no line of the file: %v", err)
			}
			return
		}
		spineOf := map[string]string{}
		for node, p := range file.Places {
			if err := errors.Join(place.CheckName(p.GetSwitch()), place.CheckName(p.GetSpine()), place.CheckName(p.GetNvlink())); err != nil {
				t.Fatal(err)
			}
			if spine, seen := spineOf[p.GetSwitch()]; seen && spine != p.GetSpine() || !exists(node) || p.GetSwitch()+p.GetNvlink() == "" {
				t.Fatalf("node %q has the place %v, and its switch the spine %q", node, p, spine)
			}
			spineOf[p.GetSwitch()] = p.GetSpine()
		}
		if again, err := Parse(text, exists); err != nil || describe(again) != describe(file) {
			t.Fatalf("the result is not deterministic: %v", err)
		}
	})
}
