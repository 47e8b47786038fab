package storagekind

import (
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/internal/core/resource"
)

func TestStorageValidation(t *testing.T) {
	for kind, specs := range map[resource.Definition]map[string]bool{
		StoragePool: {
			`{"local": {"path": "/mnt/ssd"}}`:                                                    true,
			`{"rbd": {"monitors": ["192.0.2.1:3300", "[2001:db8::1]", "mon.example"]}}`:          true,
			`{"filesystem": {"type": "nfs", "source": "nas.example:/x", "options": ["vers=3"]}}`: true,
			`{"lun": {"wwids": ["3600a"], "targets": ["nvme+tcp://192.0.2.1:4420/nqn.a:b"]}}`:    true,
			`{"credentials": "default/key"}`:                                                     false,
			`{"overcommit_percent": 200}`:                                                        true, // the settings of the pool "local"
			`{"rbd": {"ceph": "default", "pool": "rbd", "user": "admin"}}`:                       true,
			`{"rbd": {"ceph": "default", "monitors": ["a"]}}`:                                    false,
			`{"rbd": {"ceph": "default", "pool": "other"}}`:                                      false,
			`{"rbd": {}}`: false,
			`{"local": {"path": "/mnt/a"}, "lun": {"wwids": ["a"]}}`:                         false,
			`{"local": {"path": "/mnt/../etc"}}`:                                             false,
			`{"local": {"path": "/"}}`:                                                       false,
			`{"rbd": {"monitors": ["a\nkey=b"]}}`:                                            false,
			`{"rbd": {"monitors": ["a:70000"]}}`:                                             false,
			`{"rbd": {"monitors": ["a"], "pool": "--id"}}`:                                   false,
			`{"rbd": {"monitors": ["a"]}, "credentials": "ceph"}`:                            false,
			`{"filesystem": {"type": "nfs", "source": "-o:/x"}}`:                             false,
			`{"filesystem": {"type": "nfs", "source": "a:/x", "options": ["vers=3,suid"]}}`:  false,
			`{"filesystem": {"type": "cifs", "source": "//a/x", "options": ["password=x"]}}`: false,
			`{"lvm": {"wwid": "naa.6001", "targets": ["iscsi://192.0.2.1/iqn.a:b"]}}`:        true,
			`{"lvm": {"wwid": "../sda"}}`:                                                    false,
			`{"lvm": {"wwid": "a", "targets": ["iscsi://h/-o"]}}`:                            false,
			`{"lvm": {"wwid": "a"}, "overcommit_percent": 200}`:                              false,
			`{"lvm": {"wwid": "a"}, "credentials": "default/chap"}`:                          false,
			`{"lun": {"wwids": ["a", "a"]}}`:                                                 false,
		},
		Ceph: {
			`{"hosts": [{"name": "h1.example", "disks": ["nvme-eui.01", "sdb"]}], "network": "10.0.9.0/24"}`: true,
			`{"hosts": [{"name": "h1", "disks": ["a"]}, {"name": "h1", "disks": ["b"]}]}`:                    false,
			`{"hosts": [{"name": "h1\nkey", "disks": ["a"]}]}`:                                               false,
			`{"hosts": [{"name": "default", "disks": ["a"]}]}`:                                               false,
			`{"hosts": [{"name": "h1", "disks": ["../sda"]}]}`:                                               false,
			`{"hosts": [{"name": "h1", "disks": ["a", "a"]}]}`:                                               false,
			`{"network": "2001:db8::/64"}`:                                                                   false,
			`{"adopt": "../x"}`:                                                                              false,
		},
		BackupTarget: {
			`{"location": "s3:https://s3.example:9000/bucket/p", "credentials": "default/b"}`: true,
			`{"location": "s3:https://a:b@s3.example/bucket", "credentials": "default/b"}`:    false,
			`{"location": "sftp:host:/x", "credentials": "default/b"}`:                        false,
		},
	} {
		for text, valid := range specs {
			spec := kind.New()
			if err := protojson.Unmarshal([]byte(text), spec); err != nil {
				t.Fatal(err)
			}
			if _, err := kind.Check(spec); (err == nil) != valid {
				t.Errorf("%s: got the error %v, want valid = %t", text, err, valid)
			}
		}
	}
}
