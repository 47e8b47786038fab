package dispatch

import (
	"slices"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestVariablesOf(t *testing.T) {
	for template, want := range map[*berthv1.Template][]string{
		{Data: `root /var/www; {{ $var := 1 }}`}:           nil,
		{Data: `{{var "a"}}{{- (tryVar "app/db").user }}`}: {"a", "app/db"},
		{Data: `{{ $v :=var "a" }}`}:                       {"a"},
		{Data: `{{ "a" | var }}`}:                          {anyVariable},
		{Data: `{{ var (env "NAME") }}`}:                   {anyVariable},
		{Data: `{{ var "\x61" }}`}:                         {anyVariable},
		{Data: `[[var "a"]]`, LeftDelimiter: "[["}:         {anyVariable},
		{Source: "local/downloaded.tpl"}:                   {anyVariable},
	} {
		if got := variablesOf(&berthv1.Task{Templates: []*berthv1.Template{template}}); !slices.Equal(got, want) {
			t.Errorf("variablesOf(%v) = %q, want %q", template, got, want)
		}
	}
}
