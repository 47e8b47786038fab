package egresspolicy

import (
	"bufio"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	_ "github.com/berthd/berth/internal/core/kinds" // registers the kinds
	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	repository = "../../../.."
	// canaries is the script that probes each field of the class "dialed".
	canaries = repository + "/e2e/testdata/netns/security_egress.txtar"
)

var (
	addressName    = regexp.MustCompile(`(^|_)(urls?|uris?|address(es)?|endpoints?|hosts?|(name)?servers?|images?|sources?|location|monitors|bmc|gateway|collector|kernel|initrd|signature|checksum)$`)
	addressComment = regexp.MustCompile(`URLs?\b|(?i:host):(?i:port)|://|IP address`)
	// daemonService matches the services that only servers, agents and plugins call.
	daemonService = regexp.MustCompile(`^(Agent|Internal|Driver|DevicePlugin|DeviceProvider|Conductor|\w+Peer|PeeringLink)`)
)

// A field in which a caller can put an address needs a decision about who connects to it. testdata/fields.txt records it.
func TestEveryAddressFieldIsClassified(t *testing.T) {
	classes := readClasses(t)
	script, err := os.ReadFile(canaries)
	if err != nil {
		t.Fatal(err)
	}
	for name := range addressFields(t) {
		switch class := classes[name]; class {
		case "dialed":
			if !regexp.MustCompile(`(?m)^#.* ` + regexp.QuoteMeta(name) + `\b`).Match(script) {
				t.Errorf("%s has no probe in %s", name, canaries)
			}
		case "copied", "operator", "workload", "checked", "passive":
		default:
			t.Errorf("%s may hold an address: add it to testdata/fields.txt", name)
		}
		delete(classes, name)
	}
	for name := range classes {
		t.Errorf("testdata/fields.txt lists %s, which is gone or no longer looks like an address", name)
	}
}

// readClasses returns the class of each field in testdata/fields.txt.
func readClasses(t *testing.T) map[string]string {
	f, err := os.Open("testdata/fields.txt")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	classes, class := map[string]string{}, ""
	for lines := bufio.NewScanner(f); lines.Scan(); {
		if heading, _, ok := strings.Cut(lines.Text(), ":"); ok && !strings.HasPrefix(heading, "\t") {
			class = heading
			continue
		}
		names, _, _ := strings.Cut(lines.Text(), "#")
		for name := range strings.FieldsSeq(names) {
			classes[name] = class
		}
	}
	return classes
}

// addressFields returns the strings in requests, specs and driver configs whose name or comment suggests an address.
// It omits the kinds that only operators can write.
func addressFields(t *testing.T) map[string]bool {
	w := walker{comments: readComments(t), seen: map[protoreflect.FullName]bool{}, found: map[string]bool{}}
	for _, kind := range resource.Kinds() {
		if write := kind.About().Write; write != "cluster-write" && write != "admin" {
			w.walk(kind.New().ProtoReflect().Descriptor())
		}
	}
	for _, driver := range []string{"container", "exec", "qemu", "metal"} {
		w.walk(berthv1.NewDriverConfig(driver).ProtoReflect().Descriptor())
	}
	protoregistry.GlobalFiles.RangeFilesByPackage("berth.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			if service := file.Services().Get(i); !daemonService.MatchString(string(service.Name())) {
				for j := range service.Methods().Len() {
					w.walk(service.Methods().Get(j).Input())
				}
			}
		}
		return true
	})
	return w.found
}

type walker struct {
	comments func(protoreflect.FieldDescriptor) string
	seen     map[protoreflect.FullName]bool
	found    map[string]bool
}

func (w walker) walk(m protoreflect.MessageDescriptor) {
	if m.ParentFile().Package() != "berth.v1" || w.seen[m.FullName()] {
		return
	}
	w.seen[m.FullName()] = true
	for i := range m.Fields().Len() {
		field := m.Fields().Get(i)
		value := field
		if field.IsMap() {
			value = field.MapValue()
		}
		switch {
		case proto.GetExtension(field.Options(), berthv1.E_Spec).(*berthv1.SpecOptions).GetServerSet():
		case value.Message() != nil:
			w.walk(value.Message())
		case value.Kind() == protoreflect.StringKind && (addressName.MatchString(string(field.Name())) || addressComment.MatchString(w.comments(field))):
			w.found[strings.TrimPrefix(string(field.FullName()), "berth.v1.")] = true
		}
	}
}

// readComments compiles the schema's source, because the generated descriptors have no comments.
func readComments(t *testing.T) func(protoreflect.FieldDescriptor) string {
	names, _ := filepath.Glob(repository + "/proto/berth/v1/*.proto")
	for i, name := range names {
		names[i] = "berth/v1/" + filepath.Base(name)
	}
	compiler := protocompile.Compiler{SourceInfoMode: protocompile.SourceInfoStandard, Resolver: protocompile.CompositeResolver{
		&protocompile.SourceResolver{ImportPaths: []string{repository + "/proto"}},
		protocompile.ResolverFunc(func(path string) (protocompile.SearchResult, error) {
			file, err := protoregistry.GlobalFiles.FindFileByPath(path)
			return protocompile.SearchResult{Desc: file}, err
		}),
	}}
	files, err := compiler.Compile(t.Context(), names...)
	if err != nil {
		t.Fatal(err)
	}
	return func(field protoreflect.FieldDescriptor) string {
		file := files.FindFileByPath(field.ParentFile().Path())
		return file.SourceLocations().ByDescriptor(file.FindDescriptorByName(field.FullName())).LeadingComments
	}
}
