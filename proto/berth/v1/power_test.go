package berthv1

import "testing"

// A confirmation of an earlier stop must not release the grant: the VM may have started since.
func TestHaltedNeedsTheLatestOrderFromEveryTask(t *testing.T) {
	off := func(sequence uint64) *TaskState { return &TaskState{Power: &TaskPower{Off: true, Sequence: sequence}} }
	for name, c := range map[string]struct {
		tasks []*TaskState
		want  bool
	}{
		"no report":       {nil, false},
		"an earlier stop": {[]*TaskState{off(1)}, false},
		"a sidecar runs":  {[]*TaskState{off(3), {Phase: TaskState_started}}, false},
		"confirmed":       {[]*TaskState{off(3), {Phase: TaskState_dead}}, true},
	} {
		if got := (&Alloc{Power: &Power{Off: true, Sequence: 3}, Tasks: c.tasks}).Halted(); got != c.want {
			t.Errorf("%s: Halted() = %v, want %v", name, got, c.want)
		}
	}
}
