package vmkind

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// minVMMemoryMiB is the least memory of a VM.
const minVMMemoryMiB = 64

// BuiltinVMSizes are the sizes that need no resource. Callers must not modify them.
var BuiltinVMSizes = map[string]*berthv1.VMSize{
	"tiny":   {Cpus: 1, MemoryMib: 512, ReservedCpuMilli: 250},
	"small":  {Cpus: 1, MemoryMib: 1 << 10, ReservedCpuMilli: 500},
	"medium": {Cpus: 2, MemoryMib: 4 << 10},
	"large":  {Cpus: 4, MemoryMib: 8 << 10},
	"xlarge": {Cpus: 8, MemoryMib: 16 << 10},
}

// VMSize is the kind "vm_size".
var VMSize = &resource.Kind[*berthv1.VMSize]{
	Info: resource.Info{
		Name: "vm_size", Description: "A named amount of CPUs, memory and GPUs for VMs.",
		Scope: resource.Cluster, Since: 4, Read: "cluster-read", Write: "cluster-write",
	},
	Example: &berthv1.VMSize{Cpus: 4, MemoryMib: 32 << 10, Description: "For databases"},
	Validate: func(s *berthv1.VMSize) error {
		switch reserved := s.GetReservedCpuMilli(); {
		case s.GetMemoryMib() < minVMMemoryMiB:
			return resource.Invalid("memory", "a VM needs at least %d MiB of memory", minVMMemoryMiB)
		case reserved != 0 && (reserved < 10 || reserved > 1000*s.GetCpus()):
			return resource.Invalid("reserved_cpu", "reserved_cpu must be between 10m and the number of vCPUs")
		case s.GetGpuModel() != "" && s.GetGpus() == 0:
			return resource.Invalid("gpu_model", "gpu_model has no effect without gpus")
		}
		return nil
	},
	Columns: []resource.Column[*berthv1.VMSize]{
		{Title: "cpus", Value: func(s *berthv1.VMSize) string { return fmt.Sprint(s.GetCpus()) }},
		{Title: "memory", Value: func(s *berthv1.VMSize) string { return fmt.Sprint(s.GetMemoryMib(), " MiB") }},
		{Title: "gpus", Value: func(s *berthv1.VMSize) string { return fmt.Sprint(s.GetGpus()) }},
		{Title: "description", Value: (*berthv1.VMSize).GetDescription},
	},
}

// SSHKey is the kind "ssh_key".
var SSHKey = &resource.Kind[*berthv1.SSHKey]{
	Info: resource.Info{
		Name: "ssh_key", Description: "A public SSH key that new VMs can name.",
		Scope: resource.Namespaced, Since: 4, Read: "read", Write: "submit",
	},
	Example:  &berthv1.SSHKey{PublicKey: "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8g alice@example"},
	Validate: validateSSHKey,
	Columns: []resource.Column[*berthv1.SSHKey]{
		{Title: "type", Value: func(k *berthv1.SSHKey) string { algorithm, _, _ := splitKey(k); return algorithm }},
		{Title: "comment", Value: func(k *berthv1.SSHKey) string { _, _, comment := splitKey(k); return comment }},
	},
}

func splitKey(k *berthv1.SSHKey) (algorithm, encoded, comment string) {
	algorithm, rest, _ := strings.Cut(strings.TrimSpace(k.GetPublicKey()), " ")
	encoded, comment, _ = strings.Cut(rest, " ")
	return algorithm, encoded, comment
}

// validateSSHKey never quotes the text, which may be a private key.
func validateSSHKey(k *berthv1.SSHKey) error {
	const maxKey = 4096
	text := strings.TrimSpace(k.GetPublicKey())
	algorithm, encoded, _ := splitKey(k)
	blob, err := base64.StdEncoding.DecodeString(encoded)
	var parts []string // the algorithm, and then the numbers of the key
	for len(blob) >= 4 && uint64(binary.BigEndian.Uint32(blob)) <= uint64(len(blob)-4) {
		end := 4 + binary.BigEndian.Uint32(blob)
		parts, blob = append(parts, string(blob[4:end])), blob[end:]
	}
	switch {
	case strings.Contains(text, "PRIVATE KEY"):
		return resource.Invalid("public_key", "this is a private key").WithRemedy("use the file that ends in .pub")
	case len(text) > maxKey || strings.ContainsAny(text, "\r\n\x00"):
		return resource.Invalid("public_key", "a key is one line of at most %d bytes", maxKey).WithRemedy("declare an ssh_key for each key")
	case err != nil || len(blob) > 0 || len(parts) < 2 || parts[0] != algorithm:
		return resource.Invalid("public_key", "invalid public key").WithRemedy(`use the content of a .pub file, such as "ssh-ed25519 AAAA... comment"`)
	}
	return nil
}
