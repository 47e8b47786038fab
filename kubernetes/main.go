// berth-kubernetes gives a cluster of the pack "kubernetes" its workers, load balancers and volumes. The pack runs it.
//
//	berth-kubernetes controller CONFIG CREDENTIALS KUBECONFIG
//	berth-kubernetes node NAME
package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/berthd/berth/kubernetes/internal/controllers"
	"github.com/berthd/berth/kubernetes/internal/csidriver"
	"github.com/berthd/berth/kubernetes/internal/nodepool"
	"github.com/berthd/berth/kubernetes/internal/project"
)

const executable = "/proc/self/exe"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	failed := err != nil && ctx.Err() == nil
	if stop(); failed {
		fmt.Fprintln(os.Stderr, "Error:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	switch {
	case len(args) == 4 && args[0] == "controller":
		return runController(ctx, args[1], args[2], args[3])
	case len(args) == 2 && args[0] == "node":
		find := func(volume string) string { return csidriver.FindDisk(os.DirFS("/sys"), csidriver.Serial(volume)) }
		return csidriver.NewNode(args[1], find).Serve(ctx, "/var/lib/kubelet/plugins_registry")
	}
	return errors.New("the pack kubernetes runs this program; see berth pack show -readme kubernetes")
}

// config is the file that the pack renders.
type config struct {
	Namespace      string                   `json:"namespace"`
	Name           string                   `json:"name"`
	SecurityGroups []string                 `json:"security_groups"`
	StoragePool    string                   `json:"storage_pool"`
	Pools          map[string]nodepool.Pool `json:"pools"`
	// ScriptFile has the script of nodepool.Cluster.
	ScriptFile string `json:"script_file"`
	// Listen is the address from which workers download this program.
	Listen string `json:"listen"`
	// Socket is the path for the pack's actions.
	Socket string `json:"socket"`
}

func readJSON(path string, v any) error {
	data, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(data, v)
	}
	if err != nil {
		return fmt.Errorf("reading %s: %w", path, err)
	}
	return nil
}

func runController(ctx context.Context, configFile, credentialsFile, kubeconfig string) error {
	var cfg config
	var credentials project.Credentials
	if err := errors.Join(readJSON(configFile, &cfg), readJSON(credentialsFile, &credentials)); err != nil {
		return err
	}
	script, err := workerScript(cfg.ScriptFile)
	if err != nil {
		return err
	}
	connecting, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	api, err := project.Connect(connecting, cfg.Namespace, credentials)
	if err != nil {
		return fmt.Errorf("connecting to Berth: %w", err)
	}
	defer api.Close()
	network, groups, err := project.Network(connecting, api, cfg.Name+"-cloud")
	if err != nil {
		return err
	}
	os.Remove(cfg.Socket)
	actions, err := net.Listen("unix", cfg.Socket)
	downloads, downloadsErr := net.Listen("tcp", cfg.Listen)
	if err := errors.Join(err, downloadsErr); err != nil {
		return err
	}
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { http.ServeFile(w, r, executable) })}
	defer server.Close()
	go server.Serve(downloads) //nolint:errcheck // the task's check notices a closed port
	return controllers.Run(ctx, controllers.Config{
		API: api, Kubeconfig: kubeconfig, Pools: cfg.Pools, Actions: actions, ReleasedFile: cfg.Socket + ".released", Log: slog.New(slog.NewTextHandler(os.Stderr, nil)),
		Cluster: nodepool.Cluster{Name: cfg.Name, Network: network, SecurityGroups: append(groups, cfg.SecurityGroups...), StoragePool: cfg.StoragePool, Script: script},
	})
}

// workerScript returns the pack's script, after the checksum with which a worker verifies this program.
func workerScript(path string) (string, error) {
	script, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	self, err := os.Open(executable)
	if err != nil {
		return "", err
	}
	defer self.Close()
	sum := sha256.New()
	_, err = io.Copy(sum, self)
	return fmt.Sprintf("DRIVER_SHA256=%x\n%s", sum.Sum(nil), script), err
}
