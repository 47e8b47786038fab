package diskimage

import (
	"bytes"
	"fmt"
	"sort"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/lib/textenc"
)

const (
	maxDescriptor = 1 << 20
	maxExtents    = 4096
	noParent      = "ffffffff"
)

func isVMDK(f *file) bool {
	head := f.readUpTo(0, 64)
	return bytes.HasPrefix(head, []byte("KDMV")) || bytes.Contains(bytes.ToLower(head), []byte("# disk descriptorfile"))
}

// descriptor is the text that lists a VMDK's extents and names its parent.
type descriptor struct {
	// values has lower-case keys.
	values  map[string]string
	extents []extentLine
}

type extentLine struct {
	kind, name  string
	size, start int64
}

func parseDescriptor(text []byte) (*descriptor, error) {
	text, _, _ = bytes.Cut(text, []byte{0})
	if decoded, err := textenc.DecodeDeclared(text); err == nil { // invalid text matters only in a file name, whose user refuses it
		text = decoded
	}
	d := &descriptor{values: map[string]string{}}
	for line := range strings.FieldsFuncSeq(string(text), func(r rune) bool { return r == '\n' || r == '\r' }) {
		head, rest, _ := strings.Cut(line, `"`)
		words := strings.Fields(strings.ToUpper(head))
		if len(words) < 3 || words[0] != "RW" && words[0] != "RDONLY" && words[0] != "NOACCESS" {
			key, value, _ := strings.Cut(line, "=")
			d.values[strings.ToLower(strings.TrimSpace(key))] = strings.Trim(strings.TrimSpace(value), `"`)
			continue
		}
		name, rest, _ := strings.Cut(rest, `"`)
		size, sizeErr := strconv.ParseUint(words[1], 10, 40)
		start, startErr := strconv.ParseUint(append(strings.Fields(rest), "0")[0], 10, 40)
		if sizeErr != nil || startErr != nil {
			return nil, invalid("invalid extent %.200q", line)
		}
		if d.extents = append(d.extents, extentLine{words[2], name, sectors(size), sectors(start)}); len(d.extents) > maxExtents {
			return nil, invalid("the disk has more than %d extents", maxExtents)
		}
	}
	for key := range d.values {
		if strings.HasSuffix(key, "keysafe") || key == "encryption.data" {
			return nil, unsupportedImage("the disk is encrypted", "decrypt it in VMware first")
		}
	}
	return d, nil
}

func openVMDK(p *Part, depth int) (*Disk, error) {
	f := p.file()
	text, all := f.readUpTo(0, maxDescriptor), &extents{}
	if h := text; bytes.HasPrefix(h, []byte("KDMV")) && len(h) >= sector {
		text = f.readUpTo(sectors(le.Uint64(h[28:])), min(sectors(le.Uint64(h[36:])), maxDescriptor))
		if size := sectors(le.Uint64(h[12:])); size > 0 { // the file is its own extent, even if it was renamed
			l, err := openSparse(f, size)
			if err != nil {
				return nil, err
			}
			all.add(l, size)
		}
	}
	desc, err := parseDescriptor(text)
	switch {
	case err != nil:
		return nil, err
	case all.size > 0 && len(desc.extents) > 1:
		return nil, invalid("the file is both an extent and the descriptor of several")
	case all.size == 0 && len(desc.extents) == 0:
		return nil, unsupportedImage("the file is not a VMDK descriptor", "name the small .vmdk file, and not its -flat, -delta or -sesparse extent")
	case all.size == 0:
		for _, e := range desc.extents {
			l, err := openExtent(p, e)
			if err != nil {
				return nil, fmt.Errorf("extent %.200q: %w", e.name, err)
			}
			all.add(l, e.size)
		}
	}
	d := &Disk{Size: all.size, layer: all, cid: canonicalCID(desc.values["cid"])}
	return d, d.openVMDKParent(p, desc, depth)
}

func canonicalCID(s string) string { return strings.TrimLeft(strings.ToLower(s), "0") }

func (d *Disk) openVMDKParent(p *Part, desc *descriptor, depth int) error {
	name, want := desc.values["parentfilenamehint"], canonicalCID(desc.values["parentcid"])
	if name == "" && want != "" && want != noParent {
		return invalid("the disk is a snapshot, but names no parent")
	} else if name == "" {
		return nil
	}
	err := d.openParent(p, name, VMDK, depth)
	if err == nil && d.parent.cid != want {
		return unsupportedImage(fmt.Sprintf("its parent %.200q has changed since the snapshot: it has the content ID %.20s instead of %.20s", name, d.parent.cid, want),
			"copy all files of the VM again while it is off, or repair the chain in VMware")
	}
	return err
}

func openExtent(descriptor *Part, e extentLine) (layer, error) {
	switch e.kind {
	case "ZERO":
		return zeroExtent{}, nil
	case "FLAT", "VMFS", "SPARSE", "VMFSSPARSE", "SESPARSE":
	default:
		return nil, unsupportedImage(fmt.Sprintf("the type %.20s is not supported", e.kind), "clone a raw device mapping to a virtual disk first (vmkfstools -i)")
	}
	p, err := descriptor.Open(e.name)
	switch {
	case err != nil:
		return nil, err
	case e.kind == "SPARSE":
		return openSparse(p.file(), e.size)
	case e.kind == "VMFSSPARSE":
		return openCOWD(p.file(), e.size)
	case e.kind == "SESPARSE":
		return openSESparse(p.file(), e.size)
	case p.Size < e.start+e.size:
		return nil, invalid("the file is truncated: it has %d of %d bytes", p.Size, e.start+e.size)
	}
	return flat{p, e.start}, nil
}

// sectors converts an untrusted number of sectors to bytes.
func sectors(n uint64) int64 { return int64(min(n, 1<<48)) * sector }

// extents is a sequence of layers.
type extents struct {
	layers []layer
	starts []int64
	size   int64
}

func (x *extents) add(l layer, size int64) {
	x.layers, x.starts, x.size = append(x.layers, l), append(x.starts, x.size), x.size+size
}

func (x *extents) lookup(off int64) (span, error) {
	next, end := sort.Search(len(x.starts), func(i int) bool { return x.starts[i] > off }), x.size
	if next < len(x.starts) {
		end = x.starts[next]
	}
	s, err := x.layers[next-1].lookup(off - x.starts[next-1])
	s.n = min(s.n, end-off)
	return s, err
}

type zeroExtent struct{}

func (zeroExtent) lookup(int64) (span, error) { return span{kind: zero, n: maxDiskBytes}, nil }
