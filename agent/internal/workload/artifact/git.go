package artifact

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/problem"
)

// originProtocols are the protocols that git may use for the artifact's own repository. The source was
// validated, so only the operator's url.insteadOf can turn it into an SSH URL.
const originProtocols = "http:https:file:ssh"

// clone checks out a repository and its submodules. All HTTP requests of git pass through a
// gitProxy, because git itself cannot filter addresses.
func (j *download) clone(ctx context.Context, tree string) error {
	if _, err := exec.LookPath("git"); err != nil {
		return problem.New(problem.Unsupported, "source", "git is not installed on this node").
			WithRemedy("install git on the node (%s), or fetch an archive of the repository by https", distro.Remedy(distro.Git))
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return fmt.Errorf("starting the proxy for git: %w", err)
	}
	proxy := &gitProxy{transport: j.Egress.Transport(), address: listener.Addr().String(), password: rand.Text()}
	defer proxy.transport.CloseIdleConnections()
	server := &http.Server{Handler: proxy, ReadHeaderTimeout: time.Minute}
	var wg sync.WaitGroup
	wg.Go(func() { _ = server.Serve(listener) })
	defer wg.Wait()
	defer server.Close()

	remote, options := *j.from.url, j.from.url.Query()
	remote.RawQuery, remote.Fragment = "", ""
	var depth []string
	if options.Has("depth") {
		depth = []string{"--depth", options.Get("depth")}
	}
	if err := runGit(ctx, proxy, "", originProtocols, slices.Concat([]string{"clone", "-q"}, depth, []string{"--", remote.String(), tree})); err != nil {
		return err
	}
	if ref := options.Get("ref"); ref != "" {
		if err := checkout(ctx, proxy, tree, ref, depth); err != nil {
			return err
		}
	}
	return runGit(ctx, proxy, tree, "http:https", append([]string{"submodule", "update", "-q", "--init", "--recursive"}, depth...))
}

// checkout checks out ref. A shallow clone has only the newest commits of the default branch, so any
// other ref is fetched first.
func checkout(ctx context.Context, proxy *gitProxy, tree, ref string, depth []string) error {
	err := runGit(ctx, proxy, tree, "http:https", []string{"checkout", "-q", ref, "--"})
	if err == nil || depth == nil {
		return err
	}
	fetch := slices.Concat([]string{"fetch", "-q", "--no-recurse-submodules"}, depth, []string{"--", "origin", ref})
	if err := runGit(ctx, proxy, tree, originProtocols, fetch); err != nil {
		return err
	}
	return runGit(ctx, proxy, tree, "http:https", []string{"checkout", "-q", "FETCH_HEAD", "--"})
}

func runGit(ctx context.Context, proxy *gitProxy, dir, protocols string, args []string) error {
	// The empty helper keeps git from storing the proxy's password.
	cmd := exec.CommandContext(ctx, "git", append([]string{"-c", "credential.http://" + proxy.address + ".helper="}, args...)...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GIT_ALLOW_PROTOCOL="+protocols, "GIT_TERMINAL_PROMPT=0",
		"GIT_HTTP_PROXY_AUTHMETHOD=basic", "no_proxy=", "NO_PROXY=")
	for _, name := range []string{"http_proxy", "HTTP_PROXY", "https_proxy", "HTTPS_PROXY"} {
		cmd.Env = append(cmd.Env, name+"=http://git:"+proxy.password+"@"+proxy.address)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	out, err := cmd.CombinedOutput()
	if err == nil {
		return nil
	}
	if cause := proxy.lastError.Load(); cause != nil {
		return *cause // git reports only the proxy's status code
	}
	return fmt.Errorf("git %s: %w: %.500s", args[0], err, strings.Join(strings.Fields(string(out)), " "))
}
