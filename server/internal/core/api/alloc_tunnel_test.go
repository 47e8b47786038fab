package api

import (
	"fmt"
	"strings"
	"testing"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/security/audit"
)

func TestCheckGuestLogin(t *testing.T) {
	const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5 me"
	for _, tt := range []struct {
		q     *berthv1.SetGuestLoginRequest
		field string // "ok" if the request is valid
	}{
		{&berthv1.SetGuestLoginRequest{User: "Local Admin", Password: "planted: ä"}, "ok"},
		{&berthv1.SetGuestLoginRequest{User: "a", SshKeys: []string{key, "restrict " + key}}, "ok"},
		{&berthv1.SetGuestLoginRequest{User: "a", ReplaceKeys: true}, "ok"},
		{&berthv1.SetGuestLoginRequest{User: "a"}, ""},
		{&berthv1.SetGuestLoginRequest{Password: "planted"}, "user"},
		{&berthv1.SetGuestLoginRequest{User: "root:planted", Password: "x"}, "user"},
		{&berthv1.SetGuestLoginRequest{User: "a", Password: "planted\nroot:x"}, "password"},
		{&berthv1.SetGuestLoginRequest{User: "a", SshKeys: []string{key, "-----BEGIN planted KEY-----"}}, "ssh_keys[1]"},
		{&berthv1.SetGuestLoginRequest{User: "a", SshKeys: []string{key + "\n" + key}}, "ssh_keys[0]"},
	} {
		field, err := "ok", checkGuestLogin(tt.q)
		if err != nil {
			field = problem.From(err).Field
		}
		if field != tt.field || strings.Contains(fmt.Sprint(err), "planted") {
			t.Errorf("%v: got %v, want field %q and no secret", tt.q, err, tt.field)
		}
	}
}

func TestGuestAccessIsAudited(t *testing.T) {
	login := audit.Target(&berthv1.SetGuestLoginRequest{AllocId: "a1", User: "root", Password: "planted", SshKeys: []string{"planted"}, ReplaceKeys: true})
	tunnel := audit.Target(&berthv1.TunnelFrame{Body: &berthv1.TunnelFrame_Start{Start: &berthv1.TunnelStart{AllocId: "a1", Port: 22}}})
	if got, want := fmt.Sprint(login, tunnel), "map[alloc_id:a1 replace_keys:true user:root] map[start.alloc_id:a1 start.port:22]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
