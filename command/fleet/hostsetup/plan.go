package hostsetup

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/problem"
)

// step is one change to the host.
type step struct {
	title   string
	details []string
	apply   func(context.Context) error
}

// plan is the difference between the host and what the features need.
type plan struct {
	steps []step
	notes []string
	// components are all that the features need, and incomplete those with missing packages.
	components, incomplete []distro.Component
	missing                []string
	// manual lists the installations that the operator must do.
	manual []string
}

// plan inspects the host, and changes nothing.
func (h *host) plan(ctx context.Context, o options) (*plan, error) {
	features := append([]distro.Feature{distro.Base}, o.features...)
	p := &plan{}
	for _, f := range features {
		p.components = append(p.components, h.Components(f, o.roles)...)
	}
	if h.Family == distro.Other {
		return nil, problem.New(problem.Unsupported, "", "the package names of %s are unknown", h.Name).
			WithRemedy("%s; then run berth doctor", h.Remedy(p.components...))
	}
	installed, err := h.installed(ctx)
	if err != nil {
		return nil, fmt.Errorf("listing the installed packages: %w", err)
	}
	install := step{title: "Install these packages and their dependencies:", apply: func(ctx context.Context) error { return h.install(ctx, p.missing) }}
	for _, f := range features {
		if names := p.addMissing(h, h.Components(f, o.roles), installed); len(names) > 0 {
			install.details = append(install.details, fmt.Sprintf("%-15s %s", f, strings.Join(names, " ")))
		}
	}
	h.planPresets(ctx, p)
	if len(p.missing) > 0 {
		install.details = append(install.details, h.repositories(p.incomplete)...)
		p.steps = append(p.steps, install)
	}
	h.planContainerd(ctx, p)
	h.planAppArmor(p)
	if o.roles&distro.Agent != 0 {
		h.planLimits(p)
	}
	h.noteFirewalls(ctx, p)
	return p, nil
}

// addMissing records what the components lack, and returns the packages that it has added.
func (p *plan) addMissing(h *host, components []distro.Component, installed func(string) bool) (added []string) {
	for _, c := range components {
		source := h.Source(c)
		if source.Manual != "" && !slices.ContainsFunc(source.Programs, h.hasProgram) {
			p.manual = append(p.manual, source.Manual)
		}
		names := slices.DeleteFunc(source.Packages, installed)
		if len(names) > 0 {
			p.incomplete = append(p.incomplete, c)
		}
		for _, name := range names {
			if !slices.Contains(p.missing, name) {
				p.missing, added = append(p.missing, name), append(added, name)
			}
		}
	}
	return added
}

func (h *host) hasProgram(name string) bool {
	if strings.HasPrefix(name, "/") {
		return h.exists(name)
	}
	_, err := exec.LookPath(name)
	return err == nil
}

// repositories returns a line for each additional repository that the components need.
func (h *host) repositories(components []distro.Component) (lines []string) {
	for _, c := range components {
		name := h.Source(c).Repository
		if line := "Some come from " + name + ", which must be enabled."; name != "" && !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	return lines
}
