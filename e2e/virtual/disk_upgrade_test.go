package virtual

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// upgrade starts the agents on the data of feature level 4, of which the servers have no records. It does so while the
// VM runs, while its job is stopped, and while its disks are in the recycle bin.
func (v *markedVM) upgrade() {
	id := v.runningID()
	v.revertStoredData()
	if v.wantMarker(); v.runningID() != id {
		v.t.Errorf("the upgrade replaced allocation %s", id)
	}
	v.drainHost()
	v.wantMarker()
	v.stop(false)
	v.revertStoredData()
	v.run()
	v.wantMarker()
	id = v.runningID()
	v.stop(true)
	v.run()
	v.want("", "")
	id = v.awaitDisksOf(id)
	v.revertStoredData()
	v.restore(v.awaitRetained(func(d *berthv1.RetainedDisk) bool { return d.GetId() == id }))
}

func (v *markedVM) revertStoredData() {
	for _, h := range v.agents {
		h.crash()
	}
	volumes := slices.Collect(v.leader().proc.Store().View().Volumes(""))
	for _, h := range v.agents {
		dir := filepath.Join(h.dir, "data")
		for _, volume := range volumes {
			if volume.GetNodeName() == h.name {
				v.revertVolume(dir, volume)
			}
		}
		v.must(nil, os.RemoveAll(filepath.Join(dir, "volumes/.data")))
		records, _ := filepath.Glob(filepath.Join(dir, "private/*/disks.json"))
		for _, path := range records {
			text, err := os.ReadFile(path)
			v.must(nil, errors.Join(err, os.WriteFile(path, v.editJSON(text, func(r map[string]any) { delete(r, "volume") }), 0o600)))
		}
	}
	v.loadSnapshot(v.withoutVolumes(v.saveSnapshot()))
	if left := slices.Collect(v.leader().proc.Store().View().Volumes("")); len(left) > 0 || len(volumes) == 0 {
		v.t.Fatalf("of %d volumes, the servers still have %v", len(volumes), left)
	}
	for _, h := range v.agents {
		h.start()
	}
	v.disturb()
}

// revertVolume moves a volume's content to the directory of its allocation, or else to the node's recycle bin.
func (v *markedVM) revertVolume(dir string, volume *berthv1.Volume) {
	x, i := volume.GetState(), volume.GetState().GetInstance()
	files, shared := filepath.Join(dir, "volumes/.data", x.GetId(), "files"), filepath.Join(dir, "allocs", i.GetAllocId(), "shared")
	if _, err := os.Stat(files); err != nil {
		return // a running allocation has it
	}
	if _, err := os.Stat(shared); err == nil && !i.GetReleased() {
		v.must(nil, os.Rename(files, filepath.Join(shared, "data")))
		return
	}
	record := map[string]any{
		"id": x.GetId(), "namespace": volume.GetNamespace(), "job": i.GetJob(), "group": i.GetGroup(), "created": i.GetAllocCreateTime().AsTime(),
		"reason": i.GetReason(), "orphaned": i.GetOrphaned(), "copied_to": i.GetCopiedTo(), "discard": i.GetDiscarded(),
	}
	if x.GetExpireTime() != nil {
		record["expires"] = x.GetExpireTime().AsTime()
	}
	if d := i.GetDisk(); d != nil {
		record["single"], record["set"] = map[string]string{"task": d.GetTask(), "name": d.GetName(), "image": d.GetImage()}, d.GetSet()
	}
	text, err := json.Marshal(record)
	entry := filepath.Join(dir, "recycle", x.GetId())
	v.must(nil, errors.Join(err, os.MkdirAll(entry, 0o700), os.WriteFile(entry+"/disks.json", text, 0o600), os.Rename(files, entry+"/data")))
}

func (v *markedVM) editJSON(text []byte, edit func(map[string]any)) []byte {
	var fields map[string]any
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	v.must(nil, decoder.Decode(&fields))
	edit(fields)
	text, err := json.Marshal(fields)
	v.must(nil, err)
	return text
}

// withoutVolumes removes the volumes from a snapshot file, which has a magic string, a header, the records and a checksum.
func (v *markedVM) withoutVolumes(file []byte) []byte {
	const magic = len("BERTHSNP")
	start := magic + 4 + int(binary.LittleEndian.Uint32(file[magic:]))
	var records []byte
	sum, count := sha256.New(), uint64(0)
	for rest := file[start : len(file)-sha256.Size]; len(rest) > 0; {
		data, n := protowire.ConsumeBytes(rest)
		r := &berthv1.SnapshotRecord{}
		v.must(nil, errors.Join(protowire.ParseError(n), proto.Unmarshal(data, r)))
		switch rest = rest[n:]; {
		case r.GetVolume() != nil:
			continue
		case r.GetEnd() != nil:
			var err error
			r.GetEnd().Records, r.GetEnd().Hash = count, sum.Sum(nil)
			data, err = proto.Marshal(r)
			v.must(nil, err)
		}
		sum.Write(fmt.Appendf(nil, "%d:%s", len(data), data))
		records, count = protowire.AppendBytes(records, data), count+1
	}
	header := v.editJSON(file[magic+4:start], func(h map[string]any) { h["size"] = len(records) })
	file = slices.Concat(file[:magic], binary.LittleEndian.AppendUint32(nil, uint32(len(header))), header, records)
	checksum := sha256.Sum256(file)
	return append(file, checksum[:]...)
}
