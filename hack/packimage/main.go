// Packimage builds images of Debian packages into the user's cache, for labs without internet access.
//
// Each line of the input is "PACKAGE..." or "PACK:NAME [VARIABLE=VALUE]...". The output repeats the line,
// followed by a tab and a directory with the image's files.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/klauspost/compress/zstd"

	"github.com/berthd/berth/internal/image/debimage"
	"github.com/berthd/berth/internal/packs/pack"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func main() {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		dir, err := prepare(context.Background(), strings.Fields(lines.Text()))
		if err != nil {
			log.Fatalf("%s: %v", lines.Text(), err)
		}
		fmt.Printf("%s\t%s\n", lines.Text(), dir)
	}
}

func prepare(ctx context.Context, words []string) (string, error) {
	image, err := imageOf(words)
	if err != nil {
		return "", err
	}
	cache := debimage.UserCache()
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return "", err
	}
	scratch, err := os.MkdirTemp(cache, "part-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(scratch)
	step := ""
	builder := debimage.NewBuilder(scratch, cache)
	builder.MavenRepository = os.Getenv("BERTH_SERVER_MAVEN_REPOSITORY")
	layer, err := builder.Build(ctx, debimage.Request{Packages: image.GetPackages(), Maven: image.GetMaven(), Release: image.GetRelease(), Arch: runtime.GOARCH, Progress: func(p *berthv1.BuildProgress) {
		if p.GetStep() != step {
			step = p.GetStep()
			log.Println(step, image.GetPackages())
		}
	}})
	if err != nil {
		return "", err
	}
	defer layer.Content.Close()
	dir := filepath.Join(cache, layer.Digest.Encoded())
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	if err := unpack(ctx, layer, scratch); err != nil {
		return "", err
	}
	if err := os.Rename(scratch, dir); err != nil && !os.IsExist(err) { // another process was faster
		return "", err
	}
	return dir, os.Chmod(dir, 0o755)
}

func unpack(ctx context.Context, layer *debimage.Layer, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	archive, err := zstd.NewReader(layer.Content)
	if err != nil {
		return err
	}
	defer archive.Close()
	tar := exec.CommandContext(ctx, "tar", "-x", "--warning=no-timestamp", "-C", dir)
	tar.Stdin, tar.Stderr = archive, os.Stderr
	return tar.Run()
}

func imageOf(words []string) (*berthv1.PackImage, error) {
	if len(words) == 0 || !strings.HasPrefix(words[0], "PACK:") {
		return &berthv1.PackImage{Packages: words}, nil
	}
	p, err := pack.Builtin(strings.TrimPrefix(words[0], "PACK:"))
	if err != nil {
		return nil, err
	}
	values := map[string]string{}
	for _, word := range words[1:] {
		name, value, _ := strings.Cut(word, "=")
		values[name] = value
	}
	r, err := p.Describe(pack.Input{Values: values})
	if err != nil {
		return nil, err
	}
	return r.Build(), nil
}
