// Package nvmltest builds a test NVIDIA driver installation: a libnvidia-ml with eight GPUs, its
// device files, and the real berth-device-nvidia. Only tests import it.
package nvmltest

import (
	_ "embed" // for the library's source
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

//go:embed testdata/nvml.c
var source string

// Install creates a driver root, with the helper in root/bin. It needs root privileges and gcc.
// Numbers written to these files in root/control inject faults: mismatch, hang, crash, nvswitch,
// and lostN, xidN, eccN, noprocessesN, linksdownN, fabricN and fabricstatusN for GPU N. The files
// processN, graphicsN and mpsN list its processes as lines "PID MiB", or "PID" if the memory is unknown.
// The file cluster holds the first byte of the fabric's UUID, and cliqueN the clique ID of GPU N.
func Install(root string) error {
	for _, dir := range []string{"control", "dev/nvidia-caps", "usr/lib64"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
			return err
		}
	}
	if _, err := run("go", "build", "-o", root+"/bin/", "github.com/berthd/berth/cmd/berth-device-nvidia"); err != nil {
		return err
	}
	headers, err := run("go", "list", "-f", "{{.Dir}}", "github.com/NVIDIA/go-nvml/pkg/nvml")
	if err != nil {
		return err
	}
	library := root + "/usr/lib64/libnvidia-ml.so"
	if _, err := run("gcc", "-shared", "-fPIC", "-I"+headers, fmt.Sprintf("-DCONTROL=%q", root+"/control"),
		"-Wl,-soname,libnvidia-ml.so.1", "-o", library+".550.54.15", "-xc", "-"); err != nil {
		return err
	}
	return errors.Join(os.Symlink("libnvidia-ml.so.550.54.15", library+".1"), deviceFiles(root))
}

// deviceFiles creates aliases of /dev/zero, so that tasks can open them, and the MIG capabilities of GPU 0.
func deviceFiles(root string) error {
	names := []string{"nvidiactl", "nvidia-uvm"}
	var errs []error
	for i := range 8 {
		names = append(names, fmt.Sprint("nvidia", i))
		for k, sub := range []string{"", "/ci0"} {
			dir := fmt.Sprintf("%s/proc/driver/nvidia/capabilities/gpu7/mig/gi%d%s", root, i, sub)
			errs = append(errs, os.MkdirAll(dir, 0o755), os.WriteFile(dir+"/access", fmt.Appendf(nil, "DeviceFileMinor: %d\nDeviceFileMode: 292\n", 10*i+k), 0o644))
			names = append(names, fmt.Sprint("nvidia-caps/nvidia-cap", 10*i+k))
		}
	}
	for _, name := range names {
		errs = append(errs, unix.Mknod(root+"/dev/"+name, unix.S_IFCHR|0o666, int(unix.Mkdev(1, 5))))
	}
	return errors.Join(errs...)
}

func run(program string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command(program, args...)
	cmd.Env, cmd.Stdin, cmd.Stderr = append(os.Environ(), "CGO_ENABLED=1"), strings.NewReader(source), &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", program, err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}
