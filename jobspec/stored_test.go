package jobspec

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// berth job inspect prints the fields that are unset, too.
func TestStoredJobIsAValidSpec(t *testing.T) {
	for driver, image := range map[string]string{"container": "busybox", "qemu": "/disk.img"} {
		text := fmt.Sprintf(`{"name": "j", "groups": [{"name": "g", "tasks": [{"name": "t", "driver": %q, "config": {"image": %q}}]}]}`, driver, image)
		job, err := Parse([]byte(text), Options{Filename: "j.json"})
		if err != nil {
			t.Fatal(err)
		}
		stored := Canonicalize(job)
		printed, err := protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(stored)
		if err != nil {
			t.Fatal(err)
		}
		if job, err = Parse(printed, Options{Filename: "j.json"}); err != nil {
			t.Errorf("%s: %v", driver, err)
		} else if again := Canonicalize(job); !proto.Equal(again, stored) {
			t.Errorf("%s: got %v, want %v", driver, again, stored)
		}
	}
}
