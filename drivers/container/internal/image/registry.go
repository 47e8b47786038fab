package image

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	hostconfig "github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/containerd/errdefs"
	dockerconfig "github.com/docker/cli/cli/config"
	"github.com/docker/cli/cli/config/types"

	"github.com/berthd/berth/drivers/egress"
)

// hosts returns the endpoints of a registry in the order in which they are tried.
func (s *Store) hosts(ctx context.Context, src source, registry string) ([]docker.RegistryHost, error) {
	scheme := "" // HTTPS, with a fallback to HTTP on loopback
	if slices.Contains(s.cfg.PlainHTTP, registry) {
		scheme = "http"
	}
	hosts, err := s.registryEndpoints(ctx, src, scheme, registry)
	if err != nil || s.cfg.Mirrors[registry] == "" {
		return hosts, err
	}
	u, err := parseMirror(s.cfg.Mirrors[registry])
	if err != nil {
		return nil, err
	}
	mirrors, err := s.endpoints(ctx, src, s.cfg.Egress, u.Scheme, u.Host)
	if prefix := strings.Trim(u.Path, "/"); prefix != "" {
		for i := range mirrors {
			mirrors[i].Path = path.Join("/", prefix)
		}
	}
	return append(mirrors, hosts...), err
}

// Validate checks the mirror URLs.
func (c *Config) Validate() error {
	for _, mirror := range c.Mirrors {
		if _, err := parseMirror(mirror); err != nil {
			return err
		}
	}
	return nil
}

func parseMirror(mirror string) (*url.URL, error) {
	u, err := url.Parse(mirror)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return nil, fmt.Errorf("mirror %q is not an http or https URL", mirror)
	}
	return u, nil
}

// registryEndpoints returns the endpoints of the registry that an image names. The URL policy for tenants
// does not apply to the other hosts that the operator has listed in the registry's hosts.toml.
func (s *Store) registryEndpoints(ctx context.Context, src source, scheme, registry string) ([]docker.RegistryHost, error) {
	hosts, err := s.endpoints(ctx, src, s.cfg.Egress, scheme, registry)
	if err != nil || !requester(ctx).ByTenant {
		return hosts, err
	}
	restricted, err := s.endpoints(ctx, src, s.cfg.Egress.For(true), scheme, registry)
	if _, dirErr := s.certsDir(registry); err != nil || dirErr != nil || len(restricted) != len(hosts) {
		return restricted, err
	}
	named, _ := docker.DefaultHost(registry) // never fails
	for i := range hosts {
		if hosts[i].Host != named {
			restricted[i] = hosts[i]
		}
	}
	return restricted, nil
}

func (s *Store) endpoints(ctx context.Context, src source, policy *egress.Policy, scheme, host string) ([]docker.RegistryHost, error) {
	return hostconfig.ConfigureHosts(ctx, hostconfig.HostOptions{
		DefaultScheme: scheme,
		HostDir:       s.certsDir,
		Credentials: func(host string) (string, string, error) {
			if src.hasLoginFor(host) {
				return src.login.Username, src.login.Password, nil
			}
			return s.credentials(ctx, host)
		},
		UpdateClient: func(c *http.Client) error {
			if t, ok := c.Transport.(*http.Transport); ok { // otherwise an earlier call guarded and wrapped it
				policy.Guard(t)
			}
			c.Transport = &transport{next: c.Transport, stallTimeout: s.cfg.StallTimeout}
			return nil
		},
	})(host)
}

func (s *Store) certsDir(host string) (string, error) {
	for _, root := range s.cfg.CertsDirs {
		if dir, err := hostconfig.HostDirFromRoot(root)(host); !errdefs.IsNotFound(err) {
			return dir, err
		}
	}
	return "", errdefs.ErrNotFound
}

// credentials reads Docker's configuration on every use, so a new login needs no restart.
func (s *Store) credentials(ctx context.Context, host string) (user, secret string, _ error) {
	file, err := dockerconfig.Load(s.cfg.DockerConfig)
	if err != nil {
		return "", "", invalid("cannot read the node's registry credentials: %w", err)
	}
	if host == "registry-1.docker.io" {
		host = "https://index.docker.io/v1/" // the key that docker login uses
	}
	var auth types.AuthConfig
	done := make(chan error, 1)
	go func() { // the library cannot cancel a credential helper
		var err error
		auth, err = file.GetAuthConfig(host)
		done <- err
	}()
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	case <-time.After(s.cfg.StallTimeout):
		err = fmt.Errorf("no response within %s", s.cfg.StallTimeout)
	}
	if err != nil {
		return "", "", fmt.Errorf("credential helper for %s: %w", host, err)
	}
	if auth.IdentityToken != "" {
		return "", auth.IdentityToken, nil
	}
	return auth.Username, auth.Password, nil
}
