package image

import (
	"context"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes/docker"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Login is a task's credentials for the registry of its image.
type Login struct{ Username, Password string }

// LoginFunc returns a Login. It is called only if the image must be pulled.
type LoginFunc func(context.Context) (Login, error)

// hasLoginFor reports whether the task's credentials apply to host. Mirrors do not receive them.
func (src source) hasLoginFor(host string) bool {
	registry, _, _ := strings.Cut(src.name, "/")
	registryHost, _ := docker.DefaultHost(registry) // never fails
	return src.login != Login{} && host == registryHost
}

// isPrivate reports whether the image is pulled with a namespace's own access.
func (src source) isPrivate() bool {
	_, stored := berthv1.ParseStoreImage(src.name)
	return stored || src.login != Login{}
}

// flightKey keeps tasks with different access from sharing a pull and its failure.
func (src source) flightKey(r Requester) string {
	key := src.name + "\x00" + strconv.FormatBool(r.ByTenant)
	if !src.isPrivate() {
		return key
	}
	return strings.Join([]string{key, r.Namespace, src.login.Username, src.login.Password}, "\x00")
}
