package config

import (
	"cmp"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ParseTaint parses key=value:effect. The value and the effect are optional.
func ParseTaint(text string) (*berthv1.Taint, error) {
	rest, effect, _ := strings.Cut(text, ":")
	key, value, _ := strings.Cut(rest, "=")
	n, ok := berthv1.Taint_Effect_value[cmp.Or(effect, "keep_off")]
	if !ok || key == "" {
		return nil, problem.New(problem.Invalid, text, "invalid taint").
			WithRemedy("use a value such as dedicated=web:keep_off or spot:avoid; the effect is keep_off (default) or avoid")
	}
	return &berthv1.Taint{Key: key, Value: value, Effect: berthv1.Taint_Effect(n)}, nil
}

// ParseTaints calls ParseTaint for each element of texts.
func ParseTaints(texts []string) ([]*berthv1.Taint, error) {
	var taints []*berthv1.Taint
	for _, text := range texts {
		t, err := ParseTaint(text)
		if err != nil {
			return nil, err
		}
		taints = append(taints, t)
	}
	return taints, nil
}
