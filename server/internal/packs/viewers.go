package packs

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/packs/packkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/security/specsecret"
)

// archive returns a part of a revision's files and values. The API decides whether the caller may see it.
func (s *session) archive(ctx context.Context, name string) (*berthv1.Resource, error) {
	r, err := s.api.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: packkind.PackArchive.Name, Namespace: s.namespace, Name: name})
	switch {
	case err != nil || packkind.PackArchive.Spec(r).GetData() != specsecret.Placeholder:
		return r, err
	case !s.forViewers:
		return nil, problem.New(problem.Denied, "", "the files and values of %q are hidden from viewers", s.name).
			WithRemedy(`use a token with the capability "submit" or "secret-read" in namespace %q`, s.namespace)
	}
	s.hidden = true
	return s.cfg.Store.View().Resource(r.Ref()), nil
}

// hideValues reduces a status to the parts that cannot hold a secret. A manifest is evaluated with the values, so
// its notes and commands may repeat them.
func hideValues(status *berthv1.PackStatus) {
	full := status.GetInfo()
	manifest := &berthv1.PackManifest{
		Version: full.GetManifest().GetVersion(), Description: full.GetManifest().GetDescription(), Category: full.GetManifest().GetCategory(),
	}
	for _, a := range full.GetManifest().GetActions() {
		action := &berthv1.PackAction{Name: a.GetName(), Description: a.GetDescription(), Job: a.GetJob(), Confirm: a.GetConfirm()}
		for _, p := range a.GetParameters() {
			parameter := &berthv1.PackParameter{Name: p.GetName(), Description: p.GetDescription()}
			if p.Default != nil {
				parameter.Default = new(string) // it stays optional
			}
			action.Parameters = append(action.Parameters, parameter)
		}
		manifest.Actions = append(manifest.Actions, action)
	}
	status.Info = &berthv1.PackInfo{Name: full.GetName(), Manifest: manifest, Readme: full.GetReadme()}
	harmless := map[string]bool{}
	for _, v := range full.GetVariables() {
		harmless[v.GetName()] = v.GetType() == "bool" || v.GetType() == "number" || len(v.GetOptions()) > 0
		if v = proto.CloneOf(v); !harmless[v.GetName()] && v.GetDefault() != "" {
			v.Default = specsecret.Placeholder
		}
		status.Info.Variables = append(status.Info.Variables, v)
	}
	for name := range status.GetValues() {
		if !harmless[name] {
			status.Values[name] = specsecret.Placeholder
		}
	}
}
