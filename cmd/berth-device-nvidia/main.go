//go:build cgo

// Command berth-device-nvidia calls NVML for the agent, which starts it automatically. It is a
// separate program because NVML needs cgo, and because an NVML call can hang or crash.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/NVIDIA/go-nvml/pkg/nvml"

	"github.com/berthd/berth/internal/device/gpuwire"
)

func main() {
	library := flag.String("library", "libnvidia-ml.so.1", "`path` of the NVML library")
	flag.Parse()
	socket := os.NewFile(gpuwire.SocketFD, "agent")
	if info, err := socket.Stat(); err != nil || info.Mode().Type() != os.ModeSocket {
		fmt.Fprintln(os.Stderr, "berth-device-nvidia is started by the agent. To list GPUs, run: berth node inventory")
		os.Exit(64)
	}
	s := &session{lib: nvml.New(nvml.WithLibraryPath(*library))}
	status := check(s.lib.Init())
	in, out := json.NewDecoder(socket), json.NewEncoder(socket)
	for {
		var request gpuwire.Request
		if in.Decode(&request) != nil || out.Encode(s.serve(status, request)) != nil {
			return // the agent has exited
		}
	}
}

// check converts an NVML status to an error.
func check(status nvml.Return) error {
	if status == nvml.SUCCESS {
		return nil
	}
	return status
}

// session is an initialized NVML library.
type session struct {
	lib    nvml.Interface
	gpus   map[int]*gpu // by NVML index
	events nvml.EventSet
}

// has reports whether the library exports a function. Calling a missing one aborts the process.
func (s *session) has(function string) bool { return s.lib.Extensions().LookupSymbol(function) == nil }

func (s *session) serve(initErr error, request gpuwire.Request) (r gpuwire.Response) {
	switch {
	case errors.Is(initErr, nvml.ERROR_LIBRARY_NOT_FOUND), errors.Is(initErr, nvml.ERROR_DRIVER_NOT_LOADED):
		return gpuwire.Response{Absent: true}
	case errors.Is(initErr, nvml.ERROR_LIB_RM_VERSION_MISMATCH):
		return gpuwire.Response{InitError: "the kernel driver and libnvidia-ml have different versions; reload the driver or reboot"}
	case initErr != nil:
		return gpuwire.Response{InitError: "initialization failed: " + initErr.Error()}
	}
	if request.Partition != "" {
		if err := s.partition(request.Partition, request.Profiles); err != nil {
			r.PartitionError = err.Error()
		}
	}
	r.DriverVersion, _ = s.lib.SystemGetDriverVersion()
	r.LibraryDir = libraryDir()
	s.list(&r, request.Processes)
	return r
}

func libraryDir() string {
	maps, _ := os.ReadFile("/proc/self/maps")
	for line := range strings.Lines(string(maps)) {
		if strings.Contains(line, "/libnvidia-ml.so") {
			_, path, _ := strings.Cut(line, "/")
			return filepath.Dir("/" + path)
		}
	}
	return ""
}
