package pack

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/core/apply"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// UnbuiltImage is the value of pack.image until the image has been built.
const UnbuiltImage = "images.berth/pack/image:not-built-yet"

// Input is what distinguishes one installation of a pack from another.
type Input struct {
	// Name and Namespace default to "example" and "default".
	Name, Namespace string
	// Image is the image that was built. Default: UnbuiltImage.
	Image string
	// Network is the tenant network that was chosen. Default: "host", for the nodes' network.
	Network string
	// Ports are the ports that were chosen. Default: the preferred ones.
	Ports map[string]uint32
	// Stored holds earlier values in JSON. ValueFiles overrides it, and Values, which is in the form of
	// the flag -set, overrides both.
	Stored     map[string]string
	ValueFiles []*berthv1.PackFile
	Values     map[string]string
}

// Rendered is an evaluated pack.
type Rendered struct {
	// Name is that of the installation.
	Name string
	Info *berthv1.PackInfo
	// Explicit holds the values that do not come from defaults, and Effective all values, in JSON.
	Explicit, Effective map[string]string
	// Documents are the objects.
	Documents []*jobspec.Document

	parsed *jobspec.Pack
}

// Manifest returns the block "pack".
func (r *Rendered) Manifest() *berthv1.PackManifest { return r.Info.GetManifest() }

// Build returns the image that must be built, or nil.
func (r *Rendered) Build() *berthv1.PackImage {
	if r.imageOverride() != "" {
		return nil
	}
	return r.Manifest().GetImage()
}

func (r *Rendered) imageOverride() string { return Text(r.Effective["image"]) }

// Text converts a value from JSON to the form of the flag -set.
func Text(value string) (text string) {
	if json.Unmarshal([]byte(value), &text) != nil { // null leaves it empty
		return value
	}
	return text
}

// Describe evaluates only the variables and the manifest. It accepts variables without values, and
// omits the attributes that depend on them or on ports.
func (p *Pack) Describe(in Input) (*Rendered, error) { return p.evaluate(in, true) }

// Render evaluates and validates the whole pack.
func (p *Pack) Render(in Input) (*Rendered, error) {
	described, err := p.Describe(in)
	if err != nil {
		return nil, err
	}
	chosen := in.Ports
	in.Image, in.Ports = cmp.Or(described.imageOverride(), in.Image), map[string]uint32{}
	for _, port := range described.Manifest().GetPorts() {
		in.Ports[port.GetName()] = cmp.Or(chosen[port.GetName()], port.GetPrefer())
	}
	r, err := p.evaluate(in, false)
	if err != nil {
		return nil, err
	}
	return r, r.check()
}

func (p *Pack) evaluate(in Input, manifestOnly bool) (*Rendered, error) {
	opts := jobspec.PackOptions{
		Name: cmp.Or(in.Name, "example"), Namespace: cmp.Or(in.Namespace, "default"), Image: cmp.Or(in.Image, UnbuiltImage), Ports: in.Ports,
		Network: cmp.Or(in.Network, berthv1.NetworkHost), Stored: in.Stored, Variables: in.Values, ManifestOnly: manifestOnly,
	}
	if err := CheckName(opts.Name); err != nil {
		return nil, err
	}
	for _, f := range in.ValueFiles {
		opts.VarFiles = append(opts.VarFiles, jobspec.File{Name: cmp.Or(f.GetName(), "values"), Data: f.GetData()})
	}
	parsed, err := jobspec.ParsePack(p.files, opts, apply.DocumentKinds())
	if err != nil {
		return nil, valueErrors(err)
	}
	manifest := parsed.Manifest.Spec.(*berthv1.PackManifest)
	jobspec.ApplyDefaults(manifest)
	r := &Rendered{
		Name:     opts.Name,
		Info:     &berthv1.PackInfo{Name: parsed.Manifest.Name, Manifest: manifest, Readme: strings.ToValidUTF8(string(p.files["README.md"]), "?")},
		Explicit: map[string]string{}, Effective: map[string]string{}, Documents: parsed.Documents, parsed: parsed,
	}
	for _, v := range parsed.Variables {
		info := &berthv1.PackVariable{
			Name: v.Name, Type: v.Type, Description: v.Description, Default: Text(v.Default), Required: v.Default == "",
			Immutable: slices.Contains(manifest.GetImmutable(), v.Name), File: v.Overlay,
		}
		for _, option := range v.Options {
			info.Options = append(info.Options, Text(option))
		}
		if r.Info.Variables, r.Effective[v.Name] = append(r.Info.Variables, info), v.Value; v.Explicit {
			r.Explicit[v.Name] = v.Value
		}
	}
	return r, nil
}

// valueErrors locates wrong values by their names, because their users did not write the pack. It
// returns other errors unchanged.
func valueErrors(err error) error {
	all, ok := errors.AsType[*jobspec.Errors](err)
	if !ok {
		return err
	}
	var found []*problem.Error
	for _, d := range all.Diagnostics {
		if name, ok := strings.CutPrefix(d.Path, "var."); ok {
			reason := strings.NewReplacer(fmt.Sprintf("variable %q: ", name), "", "in the spec", "by the pack").Replace(d.Summary)
			found = append(found, &problem.Error{Kind: problem.Invalid, Field: "values." + name, Reason: reason, Remedy: strings.Replace(d.Hint, "-var ", "-set ", 1)})
		}
	}
	return cmp.Or(problem.Join(problem.Invalid, fmt.Sprintf("%d values are wrong", len(found)), found), err)
}
