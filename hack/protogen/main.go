// Command protogen runs protoc plugins on the files in proto/, without needing protoc:
//
//	protogen -out DIR [-opt PARAMETER] [-only FILE,...] PLUGIN...
//	protogen -descriptors FILE
//
// External imports (google/...) are resolved from their generated Go packages.
package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/bufbuild/protocompile"
	_ "google.golang.org/genproto/googleapis/api/annotations" // google/api/annotations.proto
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/pluginpb"
)

// sources is the import root.
const sources = "proto"

func main() {
	out := flag.String("out", "", "output directory")
	parameter := flag.String("opt", "", "parameter of the plugins")
	only := flag.String("only", "", "generate only these .proto files, by import path")
	descriptors := flag.String("descriptors", "", "write a FileDescriptorSet to this file instead of running plugins")
	flag.Parse()
	var err error
	if *descriptors != "" {
		err = writeDescriptors(*descriptors)
	} else {
		err = generate(*out, *parameter, *only, flag.Args())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "protogen:", err)
		os.Exit(1)
	}
}

func generate(out, parameter, only string, plugins []string) error {
	files, err := sourceFiles()
	if err != nil {
		return err
	}
	req := &pluginpb.CodeGeneratorRequest{FileToGenerate: files, Parameter: &parameter}
	if only != "" {
		req.FileToGenerate = strings.Split(only, ",")
	}
	if req.ProtoFile, err = compile(files); err != nil {
		return err
	}
	for _, plugin := range plugins {
		if err := run(plugin, req, out); err != nil {
			return fmt.Errorf("%s: %w", filepath.Base(plugin), err)
		}
	}
	return nil
}

// writeDescriptors writes the compiled schema in the format that buf breaking reads.
func writeDescriptors(path string) error {
	files, err := sourceFiles()
	if err != nil {
		return err
	}
	compiled, err := compile(files)
	if err != nil {
		return err
	}
	data, err := proto.Marshal(&descriptorpb.FileDescriptorSet{File: compiled})
	if err != nil {
		return err
	}
	return os.WriteFile(path, data, 0o644)
}

// sourceFiles lists the .proto files by their import paths.
func sourceFiles() (files []string, err error) {
	err = fs.WalkDir(os.DirFS(sources), ".", func(path string, _ fs.DirEntry, err error) error {
		if filepath.Ext(path) == ".proto" {
			files = append(files, path)
		}
		return err
	})
	return files, err
}

// compile returns the descriptors of the files and their imports, in dependency order.
func compile(files []string) ([]*descriptorpb.FileDescriptorProto, error) {
	compiler := protocompile.Compiler{
		Resolver: protocompile.CompositeResolver{
			&protocompile.SourceResolver{ImportPaths: []string{sources}},
			protocompile.ResolverFunc(func(path string) (protocompile.SearchResult, error) {
				file, err := protoregistry.GlobalFiles.FindFileByPath(path)
				return protocompile.SearchResult{Desc: file}, err
			}),
		},
		SourceInfoMode: protocompile.SourceInfoStandard,
	}
	compiled, err := compiler.Compile(context.Background(), files...)
	if err != nil {
		return nil, err
	}
	var all []*descriptorpb.FileDescriptorProto
	seen := map[string]bool{}
	var add func(protoreflect.FileDescriptor)
	add = func(file protoreflect.FileDescriptor) {
		if seen[file.Path()] {
			return
		}
		seen[file.Path()] = true
		for i := range file.Imports().Len() {
			add(file.Imports().Get(i).FileDescriptor)
		}
		all = append(all, protodesc.ToFileDescriptorProto(file))
	}
	for _, file := range compiled {
		add(file)
	}
	return all, nil
}

// run runs a plugin and writes the files in its response.
func run(plugin string, req *pluginpb.CodeGeneratorRequest, out string) error {
	in, err := proto.Marshal(req)
	if err != nil {
		return err
	}
	cmd := exec.Command(plugin)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(in), os.Stderr
	response, err := cmd.Output()
	if err != nil {
		return err
	}
	resp := &pluginpb.CodeGeneratorResponse{}
	if err := proto.Unmarshal(response, resp); err != nil {
		return fmt.Errorf("reading the plugin's response: %w", err)
	}
	if resp.Error != nil {
		return fmt.Errorf("%s", resp.GetError())
	}
	for _, file := range resp.GetFile() {
		path := filepath.Join(out, file.GetName())
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(path, []byte(file.GetContent()), 0o644); err != nil {
			return err
		}
	}
	return nil
}
