// Package catalogue lists common cloud images, and downloads them with the checksums that their
// publishers keep next to them. Publishers rebuild images under the same URL, so the list has no
// digests. The image feature calls it.
package catalogue

import (
	"cmp"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// release is a distribution's release. In dir, file and sums, {arch} is "amd64" or "arm64", and
// {machine} is "x86_64" or "aarch64".
type release struct{ name, description, user, dir, file, sums string }

func debian(version, codename string) release {
	// Unlike "genericcloud", the variant "generic" has drivers for emulated and physical hardware.
	return release{
		"debian-" + version, "Debian " + version, "debian",
		"https://cloud.debian.org/images/cloud/" + codename + "/latest/", "debian-" + version + "-generic-{arch}.qcow2", "SHA512SUMS",
	}
}

func ubuntu(version, codename string) release {
	return release{
		"ubuntu-" + version, "Ubuntu " + version + " LTS", "ubuntu",
		"https://cloud-images.ubuntu.com/releases/" + codename + "/release/", "ubuntu-" + version + "-server-cloudimg-{arch}.img", "SHA256SUMS",
	}
}

func rocky(version string) release {
	file := "Rocky-" + version + "-GenericCloud-Base.latest.{machine}.qcow2"
	return release{
		"rocky-" + version, "Rocky Linux " + version, "rocky",
		"https://dl.rockylinux.org/pub/rocky/" + version + "/images/{machine}/", file, file + ".CHECKSUM",
	}
}

func alma(version string) release {
	return release{
		"alma-" + version, "AlmaLinux " + version, "almalinux",
		"https://repo.almalinux.org/almalinux/" + version + "/cloud/{machine}/images/", "AlmaLinux-" + version + "-GenericCloud-latest.{machine}.qcow2", "CHECKSUM",
	}
}

func fedora(version, compose string) release {
	build := version + "-" + compose
	return release{
		"fedora-" + version, "Fedora " + version, "fedora",
		"https://dl.fedoraproject.org/pub/fedora/linux/releases/" + version + "/Cloud/{machine}/images/",
		"Fedora-Cloud-Base-Generic-" + build + ".{machine}.qcow2", "Fedora-Cloud-" + build + "-{machine}-CHECKSUM",
	}
}

// Builtin returns the catalogue, sorted by name.
func Builtin() (all []*berthv1.CloudImage) {
	for _, r := range []release{
		debian("12", "bookworm"), debian("13", "trixie"),
		ubuntu("22.04", "jammy"), ubuntu("24.04", "noble"), ubuntu("26.04", "resolute"),
		rocky("9"), rocky("10"), alma("9"), alma("10"), fedora("44", "1.7"),
	} {
		for _, a := range []struct{ arch, machine, suffix string }{{"amd64", "x86_64", ""}, {"arm64", "aarch64", "-arm64"}} {
			expand := strings.NewReplacer("{arch}", a.arch, "{machine}", a.machine).Replace
			all = append(all, &berthv1.CloudImage{
				Name: r.name + a.suffix, Arch: a.arch, Description: r.description, User: r.user,
				Url: expand(r.dir + r.file), ChecksumUrl: expand(r.dir + r.sums),
			})
		}
	}
	slices.SortFunc(all, func(a, b *berthv1.CloudImage) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return all
}

// Find returns the entry with a name, or nil.
func Find(all []*berthv1.CloudImage, name string) *berthv1.CloudImage {
	if i := slices.IndexFunc(all, func(c *berthv1.CloudImage) bool { return c.GetName() == name }); i >= 0 {
		return all[i]
	}
	return nil
}
