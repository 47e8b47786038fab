package probe

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	dataFile     = "data"
	blockSize    = 4 << 10
	syncedWrites = 32
	// maxOutput is how much of a failed program's output is reported.
	maxOutput = 300
	// programTimeout covers DCGM's shortest diagnostic, which normally takes seconds.
	programTimeout = 2 * time.Minute
)

// checkCores compares the CPUs that the kernel allows with a list in its own format.
func checkCores(granted string) error {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return err
	}
	_, rest, _ := strings.Cut(string(status), "Cpus_allowed_list:")
	if allowed, _, _ := strings.Cut(rest, "\n"); strings.TrimSpace(allowed) != granted {
		return fmt.Errorf("the task was granted the CPUs %s, but runs on %s", granted, strings.TrimSpace(allowed))
	}
	return nil
}

// content returns data that differs for each seed, so that a restore cannot pass with an earlier check's backup.
func content(seed string) []byte {
	data := make([]byte, syncedWrites*blockSize)
	_, _ = rand.NewChaCha8(sha256.Sum256([]byte(seed))).Read(data) // it never fails
	return data
}

// write returns the median duration of writing and syncing a block, in seconds.
func write(dir, seed string) (float64, error) {
	f, err := os.Create(filepath.Join(dir, dataFile))
	if err != nil {
		return 0, err
	}
	defer f.Close()
	var times []float64
	for block := range slices.Chunk(content(seed), blockSize) {
		start := time.Now()
		if _, err := f.Write(block); err != nil {
			return 0, err
		}
		if err := f.Sync(); err != nil {
			return 0, err
		}
		times = append(times, time.Since(start).Seconds())
	}
	slices.Sort(times)
	return times[len(times)/2], read(dir, seed)
}

func read(dir, seed string) error {
	data, err := os.ReadFile(filepath.Join(dir, dataFile))
	if err == nil && !bytes.Equal(data, content(seed)) {
		return errors.New("the file differs from the one that was written")
	}
	return err
}

// checkNVIDIA opens the granted GPUs, whose files match a pattern, and asks NVIDIA's tools if they are installed. It
// reports whether DCGM's diagnostic ran. That covers all GPUs of the host, so the task must hold them all.
func checkNVIDIA(pattern string, diagnose bool) (bool, error) {
	granted := strings.Split(os.Getenv("NVIDIA_VISIBLE_DEVICES"), ",")
	if err := openDevices(len(granted), []string{pattern}); err != nil {
		return false, err
	}
	if installed("nvidia-smi") {
		seen, err := output("nvidia-smi", "--query-gpu=uuid", "--format=csv,noheader")
		if err != nil {
			return false, err
		}
		if i := slices.IndexFunc(granted, func(uuid string) bool { return !slices.Contains(strings.Fields(seen), uuid) }); i >= 0 {
			return false, fmt.Errorf("nvidia-smi does not list the granted GPU %q", granted[i])
		}
	}
	onHost, _ := os.ReadDir("/proc/driver/nvidia/gpus") // it also lists the GPUs that Berth does not manage
	if !diagnose || len(onHost) > len(granted) {
		return false, nil
	}
	if _, missing := output("dcgmi", "discovery", "--list"); missing != nil { // or its host engine is not running
		return false, nil
	}
	_, err := output("dcgmi", "diag", "--run", "1")
	return true, err
}

func installed(program string) bool {
	_, err := exec.LookPath(program)
	return err == nil
}

// output runs a program. Its error quotes the end of the output, without the frames of tables.
func output(program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), programTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, program, args...).CombinedOutput()
	if err == nil {
		return string(out), nil
	}
	words := slices.DeleteFunc(strings.Fields(string(out)), func(word string) bool { return strings.Trim(word, "|+-=") == "" })
	text := strings.Join(words, " ")
	return "", fmt.Errorf("%s failed: %w: %s", program, err, cmp.Or(text[max(0, len(text)-maxOutput):], "no output"))
}

func openDevices(want int, patterns []string) error {
	opened, failure := 0, errors.New("the others do not exist")
	for _, pattern := range patterns {
		paths, _ := filepath.Glob(pattern) // a malformed pattern matches nothing
		for _, path := range paths {
			if f, err := os.OpenFile(path, os.O_RDWR, 0); err != nil {
				failure = err
			} else {
				opened, _ = opened+1, f.Close()
			}
		}
	}
	if opened < want {
		return fmt.Errorf("the task can open %d of its %d devices: %w", opened, want, failure)
	}
	return nil
}

func checkLink(name string) error {
	link, err := net.InterfaceByName(name)
	if err != nil {
		return fmt.Errorf("the task lacks the interface %q: %w", name, err)
	}
	if link.Flags&net.FlagRunning == 0 {
		return fmt.Errorf("the interface %s has no carrier", name)
	}
	return nil
}

func checkGranted(kind string, want int) error {
	variable := "BERTH_DEVICE_" + strings.ToUpper(kind)
	if ids := strings.FieldsFunc(os.Getenv(variable), func(r rune) bool { return r == ',' }); len(ids) != want {
		return fmt.Errorf("%s lists %d devices instead of %d", variable, len(ids), want)
	}
	return nil
}
