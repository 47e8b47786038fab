package image

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
)

// Fill writes base to the start of an existing disk, which blockdev describes as JSON block
// options. secrets maps the IDs of the secret objects in them to files. A thick disk stays fully
// allocated. Fill assumes nothing about the disk's content, so it can be repeated.
func Fill(ctx context.Context, base *Base, blockdev string, secrets map[string]string, thick bool) error {
	args := []string{"-n"}
	if thick {
		args = append(args, "-S", "0")
	}
	return convertVolume(ctx, base.Format, secrets, append(args, base.Path, `json:{"file":`+blockdev+`}`)...) // the store has validated base
}

// convertVolume converts from a format to raw data, where one side is a volume. The limits of qemuImg would not fit the
// threads of a Ceph client.
func convertVolume(ctx context.Context, format string, secrets map[string]string, operands ...string) error {
	args := []string{"convert", "-q", "-t", "writeback", "-f", format, "-O", "raw"}
	for id, file := range secrets {
		object, err := json.Marshal(map[string]string{"qom-type": "secret", "id": id, "file": file})
		if err != nil {
			return err
		}
		args = append(args, "--object", string(object))
	}
	out, err := runChild(exec.CommandContext(ctx, "qemu-img", append(args, operands...)...))
	if ctx.Err() != nil {
		return context.Cause(ctx)
	} else if err != nil {
		return fmt.Errorf("%s: %w", firstLine(out), err)
	}
	return nil
}
