package dispatch

import (
	"slices"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/varuse"
)

func TestVariablesOf(t *testing.T) {
	for template, want := range map[*berthv1.Template][]string{
		{Data: `root /var/www; {{ $var := 1 }}`}:           nil,
		{Data: `{{var "a"}}{{- (tryVar "app/db").user }}`}: {"a", "app/db"},
		{Data: `{{ $v :=var "a" }}`}:                       {"a"},
		{Data: `{{ "a" | var }}`}:                          {varuse.Any},
		{Data: `{{ var (env "NAME") }}`}:                   {varuse.Any},
		{Data: `{{ var "\x61" }}`}:                         {varuse.Any},
		{Data: `[[var "a"]]`, LeftDelimiter: "[["}:         {varuse.Any},
		{Source: "local/downloaded.tpl"}:                   {varuse.Any},
	} {
		if got := varuse.Of(&berthv1.Task{Templates: []*berthv1.Template{template}}); !slices.Equal(got, want) {
			t.Errorf("Of(%v) = %q, want %q", template, got, want)
		}
	}
}
