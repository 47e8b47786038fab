package pack

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Media types of a pack in an OCI registry. Its only layer is an Archive.
const (
	ConfigType = "application/vnd.berth.pack.config.v1+json"
	LayerType  = "application/vnd.berth.pack.content.v1.tar+gzip"
)

// MaxArchive bounds an archive, both compressed and not.
const MaxArchive = 2 * MaxSize

// Archive returns the files as a compressed tar archive. The same files result in the same bytes.
func (p *Pack) Archive() ([]byte, error) {
	var out bytes.Buffer
	zw := gzip.NewWriter(&out)
	tw := tar.NewWriter(zw)
	for _, f := range p.Files() {
		if err := tw.WriteHeader(&tar.Header{Name: f.GetName(), Mode: 0o644, Size: int64(len(f.GetData()))}); err != nil {
			return nil, err
		}
		if _, err := tw.Write(f.GetData()); err != nil {
			return nil, err
		}
	}
	err := errors.Join(tw.Close(), zw.Close())
	return out.Bytes(), err
}

// Extract returns the pack in an archive.
func Extract(archive []byte) (*Pack, error) {
	files, err := extract(archive)
	if err != nil {
		return nil, problem.New(problem.Invalid, "", "the pack's archive is damaged or larger than %d MiB: %w", MaxArchive>>20, err)
	}
	return New(files)
}

func extract(archive []byte) (files []*berthv1.PackFile, _ error) {
	zr, err := gzip.NewReader(bytes.NewReader(archive))
	if err != nil {
		return nil, err
	}
	limited := &io.LimitedReader{R: zr, N: MaxArchive}
	for tr, size := tar.NewReader(limited), int64(0); ; {
		header, err := tr.Next()
		switch {
		case errors.Is(err, io.EOF) && limited.N > 0:
			return files, nil
		case err != nil:
			return nil, err
		case header.Typeflag == tar.TypeDir:
			continue
		case header.Typeflag != tar.TypeReg || header.Size > MaxArchive-size: // a sparse file expands
			return nil, errors.New("it has a special or oversized file")
		}
		size += header.Size
		data, err := io.ReadAll(tr)
		if err != nil {
			return nil, err
		}
		files = append(files, &berthv1.PackFile{Name: header.Name, Data: data})
	}
}
