package config

import (
	"slices"
)

// PrivatePaths returns the files and directories that hold a daemon's configuration, data and keys. names are as for
// Load. Some of the paths may be empty or missing.
func (c *Config) PrivatePaths(names []string) []string {
	paths := append([]string{DefaultDir, c.DataDir}, names...)
	for _, name := range slices.Concat(names, []string{DefaultDir}) {
		files, _ := Files([]string{name}) // they may be links to other directories
		paths = append(paths, files...)
	}
	paths = append(paths, c.Server.KeysFile, c.Agent.KeysFile, c.TLS.KeyFile, c.Agent.Container.DockerConfig,
		c.OTLP.HeadersFile, c.Auth.AuditFile, c.Auth.LDAP.BindPasswordFile, c.Auth.OIDC.ClientSecretFile)
	return append(paths, c.Agent.Container.CertificateDirs()...)
}
