package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
)

const repository = "../.."

// TestAreasDivideTheSuite checks that the plans of all areas together run everything exactly once.
func TestAreasDivideTheSuite(t *testing.T) {
	packages, err := listPackages(repository, []string{"./..."})
	must(t, err)
	tests, err := e2eTests(filepath.Join(repository, "e2e"))
	must(t, err)
	planned := map[testID]int{}
	for _, a := range areas {
		p, err := newPlan(a.name, packages, filepath.Join(repository, "e2e"), journal{})
		must(t, err)
		if len(p.pending) == 0 {
			t.Errorf("area %s has no tests", a.name)
		}
		for id := range p.pending {
			planned[id]++
		}
	}
	var all []testID
	for _, pkg := range slices.DeleteFunc(packages, func(pkg string) bool { return pkg == e2ePackage }) {
		all = append(all, testID{pkg, ""})
	}
	for _, test := range tests {
		all = append(all, testID{e2ePackage, test.name})
		t.Log(test.area, test.name)
	}
	for _, id := range all {
		if planned[id] != 1 {
			t.Errorf("%s %s is in %d areas", id.pkg, id.test, planned[id])
		}
	}
	for name, set := range scriptSets {
		if !slices.ContainsFunc(tests, func(test e2eTest) bool { return strings.HasPrefix(test.name, name+"/") }) {
			t.Errorf("scriptSets is outdated: %s or %s does not exist", name, set.files)
		}
	}
}

func TestRulesAreUnambiguous(t *testing.T) {
	for _, a := range areas {
		for _, prefix := range strings.Fields(a.name + " " + a.tests) {
			if got := nameArea(prefix); got != a.name {
				t.Errorf("areas %s and %s both have the prefix %s", got, a.name, prefix)
			}
		}
		for _, tree := range strings.Fields(a.packages) {
			if got := packageArea(module + "/" + tree); got != a.name {
				t.Errorf("areas %s and %s both have %s", got, a.name, tree)
			}
			if _, err := os.Stat(filepath.Join(repository, tree)); err != nil {
				t.Errorf("area %s: %v", a.name, err)
			}
		}
	}
}

func TestNeedsAndStagesAreTargets(t *testing.T) {
	var makefiles string
	for _, name := range []string{"Makefile", "hack/needs.mk"} {
		data, err := os.ReadFile(filepath.Join(repository, name))
		must(t, err)
		makefiles += string(data)
	}
	for _, a := range areas {
		for _, target := range strings.Fields(a.needs + " " + a.releaseNeeds + " " + a.stages) {
			if !strings.Contains(makefiles, "\n"+target+":") {
				t.Errorf("area %s: there is no target %s", a.name, target)
			}
		}
	}
}

func TestList(t *testing.T) {
	for _, tc := range []struct {
		what, area, word string
		full, release    bool
	}{
		{"areas", "", "vm", true, true},
		{"areas", "", "soak", false, true},
		{"needs", "scheduler", "mpi", true, true},
		{"needs", "scheduler", "pytorch", false, true},
		{"stages", "core", "layering", true, true},
		{"stages", "vm", "layering", false, false},
	} {
		for tier, want := range map[string]bool{suite.FullTier: tc.full, suite.ReleaseTier: tc.release} {
			if words, err := list(tc.what, tier, tc.area); err != nil || slices.Contains(words, tc.word) != want {
				t.Errorf("%s of %q in the %s tier: got %q (%v), want %s listed = %v", tc.what, tc.area, tier, words, err, tc.word, want)
			}
		}
	}
	if _, err := list("needs", suite.FullTier, "storge"); err == nil {
		t.Error("an unknown area was accepted")
	}
}

func TestPackageArea(t *testing.T) {
	for dir, want := range map[string]string{
		"server/internal/storage/new":               "storage",
		"internal/storage/backup":                   "backup",
		"server/internal/core/fsm":                  "cluster",
		"server/internal/core/api/internal/gateway": "core",
		"internal/packs/pack":                       "packs",
		"command/storage/new":                       "storage",
		"agent/internal/core/runner":                "workload",
		"internal/packet":                           "core",
	} {
		if got := packageArea(module + "/" + dir); got != want {
			t.Errorf("%s is in area %s, want %s", dir, got, want)
		}
	}
}

func TestE2ETests(t *testing.T) {
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{
		"a_test.go": "package e2e\nfunc TestMain() {}\nfunc TestStorageNew() {}\n// TestX does y.\n//\n// area: fleet\nfunc TestX() {}\n" +
			"func TestScripts() {}\nfunc TestPacks() {}\nfunc helper() {}\n",
		"testdata/script/novel.txtar":       "",
		"testdata/script/vm_backup_x.txtar": "",
		"testdata/script/vm_new.txtar":      "",
		"testdata/script/vm_other.txtar":    "# A script.\n# area: image\n",
		"testdata/packs/novel.sh":           "",
	})
	got, err := e2eTests(dir)
	must(t, err)
	want := []e2eTest{
		{"TestStorageNew", "storage"},
		{"TestX", "fleet"},
		{"TestScripts/novel", "core"},
		{"TestScripts/vm_backup_x", "backup"},
		{"TestScripts/vm_new", "vm"},
		{"TestScripts/vm_other", "image"},
		{"TestPacks/novel", "packs"},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	writeFiles(t, dir, map[string]string{"testdata/script/typo.txtar": "# area: storge\n"})
	if _, err := e2eTests(dir); err == nil || !strings.Contains(err.Error(), `TestScripts/typo: unknown area "storge"`) {
		t.Errorf("got %v, want an error about the area", err)
	}
}

func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
