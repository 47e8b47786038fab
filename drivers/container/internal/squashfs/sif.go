package squashfs

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
)

// The parts of the Singularity Image Format that locate the root file system.
const (
	sifMagic       = "SIF_MAGIC"
	sifMagicOffset = 32
	// maxObjects is far above the 48 that Apptainer reserves.
	maxObjects = 1024

	objectPartition = 0x4004
	objectJSON      = 0x4006

	formatSquashFS   = 1
	partitionPrimary = 2
	partitionOverlay = 4
)

type sifHeader struct {
	_                     [88]byte
	Objects, ObjectOffset int64
}

type sifObject struct {
	Type         int32
	Used         bool
	_            [12]byte
	Offset, Size int64
	_            [40]byte
	Name         [128]byte
	// Format and Role describe a partition.
	Format, Role int32
	_            [376]byte
}

func isSIF(r io.ReaderAt) bool { return hasAt(r, sifMagicOffset, sifMagic) }

// readSIF returns the root file system of a SIF file, and the variables of the OCI image that it was built from.
func readSIF(file *io.SectionReader) (root *io.SectionReader, env []string, _ error) {
	objects, err := readObjects(file)
	if err != nil {
		return nil, nil, fmt.Errorf("the SIF file is corrupt: %w", err)
	}
	for _, o := range objects {
		switch content := io.NewSectionReader(file, o.Offset, o.Size); {
		case o.Type == objectPartition && o.Role == partitionOverlay:
			return nil, nil, errors.New("SIF files with an overlay are not supported")
		case o.Type == objectPartition && o.Role == partitionPrimary && o.Format == formatSquashFS:
			root = content
		case o.Type == objectJSON && strings.HasPrefix(string(o.Name[:]), "oci-config.json\x00"):
			var config struct{ Env []string }
			if err := json.NewDecoder(io.LimitReader(content, maxEnv)).Decode(&config); err != nil {
				return nil, nil, fmt.Errorf("the SIF file has an invalid oci-config.json: %w", err)
			}
			env = config.Env
		}
	}
	if root == nil {
		return nil, nil, errors.New("the SIF file has no unencrypted SquashFS partition")
	}
	return root, env, nil
}

// readObjects returns the objects that are in use. They are within the file.
func readObjects(file *io.SectionReader) (used []sifObject, _ error) {
	var h sifHeader
	if err := binary.Read(io.NewSectionReader(file, 0, file.Size()), binary.LittleEndian, &h); err != nil {
		return nil, err
	}
	if h.Objects < 0 || h.Objects > maxObjects || h.ObjectOffset < 0 {
		return nil, errors.New("its header is out of range")
	}
	objects := make([]sifObject, h.Objects)
	if err := binary.Read(io.NewSectionReader(file, h.ObjectOffset, file.Size()), binary.LittleEndian, objects); err != nil {
		return nil, err
	}
	for i, o := range objects {
		if !o.Used {
			continue
		}
		if o.Offset < 0 || o.Size < 0 || o.Size > file.Size()-o.Offset {
			return nil, fmt.Errorf("object %d exceeds the file", i+1)
		}
		used = append(used, o)
	}
	return used, nil
}
