package record

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// level is a cluster at a feature level, in which only the user "bob" has a Unix identity.
type level uint32

func (l level) FeatureLevel() uint32 { return uint32(l) }

func (level) User(id string) *berthv1.User {
	if id != "bob" {
		return &berthv1.User{}
	}
	return &berthv1.User{Unix: &berthv1.UnixIdentity{Uid: 4002}}
}

func TestCanceller(t *testing.T) {
	const alices = `unix_user {user_id: "alice" uid: 4001} `
	for name, c := range map[string]struct {
		level             level
		job, author, want string
	}{
		"a user":                  {5, alices, "user:bob", "4002"},
		"a user without a UID":    {5, alices, "user:admin", "0"},
		"a token":                 {5, alices, "token:ci", "0"},
		"the cluster":             {5, alices, "", "none"},
		"no access control":       {5, `unix_user {uid: 7}`, "", "7"},
		"during an upgrade":       {4, alices, "user:bob", "none"},
		"a job that was stopped":  {5, alices + `stopped: true`, "user:bob", "none"},
		"a job that has finished": {5, alices + `status: dead`, "user:bob", "none"},
	} {
		job := &berthv1.Job{}
		if err := prototext.Unmarshal([]byte(`slurm {options {}} `+c.job), job); err != nil {
			t.Fatal(err)
		}
		var author *berthv1.Author
		if c.author != "" {
			author = &berthv1.Author{Id: c.author}
		}
		job.Slurm, job.Stopped = WithCanceller(c.level, job, author), true
		got := "none"
		if r := Status(allocs{}, job).GetRecords()[0]; r.CancelledBy != nil {
			got = fmt.Sprint(r.GetCancelledBy())
		}
		if got != c.want {
			t.Errorf("%s: cancelled by %s, want %s", name, got, c.want)
		}
	}
}

func TestOnlyCancelledElementsHaveACanceller(t *testing.T) {
	job := &berthv1.Job{Slurm: &berthv1.SlurmJob{Options: &berthv1.SlurmOptions{Array: []uint32{0, 1, 2}}, Cancelled: []uint32{1}, CancelledBy: new(uint32(7))}}
	records := Status(allocs{}, job).GetRecords()
	if len(records) != 2 || records[0].CancelledBy != nil || records[1].GetCancelledBy() != 7 {
		t.Errorf("got %v", records)
	}
}
