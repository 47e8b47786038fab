package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/testkit/suite"
)

// module is the import path of the repository.
const module = "github.com/berthd/berth"

func findArea(name string) (area, error) {
	i := slices.IndexFunc(areas, func(a area) bool { return a.name == name })
	if i < 0 {
		return area{}, fmt.Errorf("unknown area %q: use one from hack/testsum/areas.go", name)
	}
	return areas[i], nil
}

// list answers the Makefile's queries: the areas of a tier, or the needs or stages of an area.
func list(what, tier, areaName string) ([]string, error) {
	if what == "areas" {
		var names []string
		for _, a := range areas {
			if a.needs != "" || tier == suite.ReleaseTier {
				names = append(names, a.name)
			}
		}
		return names, nil
	}
	a, err := findArea(areaName)
	switch {
	case err != nil:
		return nil, err
	case what == "stages":
		return strings.Fields(commonStages + " " + a.stages), nil
	case what != "needs":
		return nil, fmt.Errorf("cannot list %q: use areas, needs or stages", what)
	case tier == suite.ReleaseTier:
		return strings.Fields(a.needs + " " + a.releaseNeeds), nil
	}
	return strings.Fields(a.needs), nil
}

// packageArea returns the area of the package with the given import path.
func packageArea(path string) string {
	return longestMatch(strings.TrimPrefix(path, module+"/")+"/", func(a area) []string {
		trees := strings.Fields(a.packages)
		if a.name != defaultArea { // the directories named core are divided among several areas
			for _, parent := range featureTrees {
				trees = append(trees, parent+a.name)
			}
		}
		for i := range trees {
			trees[i] += "/"
		}
		return trees
	})
}

// nameArea returns the area that the name of an e2e test or script selects.
func nameArea(name string) string {
	return longestMatch(fold(name), func(a area) []string { return strings.Fields(fold(a.name + " " + a.tests)) })
}

func fold(name string) string {
	return strings.ToLower(strings.NewReplacer("_", "", "-", "").Replace(name))
}

func longestMatch(name string, prefixes func(area) []string) string {
	found, longest := defaultArea, 0
	for _, a := range areas {
		for _, prefix := range prefixes(a) {
			if len(prefix) > longest && strings.HasPrefix(name, prefix) {
				found, longest = a.name, len(prefix)
			}
		}
	}
	return found
}
