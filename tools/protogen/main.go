// Command protogen compiles api/*.proto. It writes the Go code of concord.proto
// and the descriptors of the other files. Run it with 'make proto'.
package main

//go:generate go -C .. run ./protogen

import (
	"bytes"
	"context"
	"log"
	"os"
	"path"

	"github.com/bufbuild/protocompile"
	_ "go.etcd.io/etcd/api/v3/etcdserverpb" // registers the imports of lock.proto and election.proto
	_ "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/cmd/protoc-gen-go/internal_gengo"
	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/pluginpb"
)

// sources is a map from the file names in protobuf descriptors to the paths of Concord's .proto
// files. v3lock.proto and v3election.proto are the file names that etcd uses.
var sources = map[string]string{
	"concord.proto": "../api/concord.proto", "v3lock.proto": "../api/lock.proto", "v3election.proto": "../api/election.proto",
	"kvstream.proto": "../api/kvstream.proto",
}

func main() {
	log.SetFlags(0)
	compiler := protocompile.Compiler{Resolver: protocompile.ResolverFunc(find), SourceInfoMode: protocompile.SourceInfoStandard}
	files, err := compiler.Compile(context.Background(), "concord.proto", "v3lock.proto", "v3election.proto", "kvstream.proto")
	if err != nil {
		log.Fatal(err)
	}
	write("../internal/api/extension/concord.pb.go", goCode(files[0]))
	set := new(descriptorpb.FileDescriptorSet)
	for _, f := range files[1:] {
		p := protodesc.ToFileDescriptorProto(f)
		p.SourceCodeInfo = nil
		for i, name := range p.Dependency {
			p.Dependency[i] = registered(name).Path()
		}
		set.File = append(set.File, p)
	}
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(set)
	if err != nil {
		log.Fatal(err)
	}
	write("../internal/api/etcdapi/lockpb/descriptors.binpb", data)
}

func write(name string, data []byte) {
	if err := os.WriteFile(name, data, 0o644); err != nil {
		log.Fatal(err)
	}
}

// find returns one of our .proto files, or a file that is linked into this program.
func find(name string) (protocompile.SearchResult, error) {
	if source := sources[name]; source != "" {
		data, err := os.ReadFile(source)
		return protocompile.SearchResult{Source: bytes.NewReader(data)}, err
	}
	f := registered(name)
	if f == nil {
		return protocompile.SearchResult{}, protoregistry.NotFound
	}
	p := protodesc.ToFileDescriptorProto(f)
	p.Name = &name
	return protocompile.SearchResult{Proto: p}, nil
}

// registered returns the .proto file with this name that is linked into this program. etcd
// registered some of its files under names without the directory.
func registered(name string) protoreflect.FileDescriptor {
	for _, name := range []string{name, path.Base(name)} {
		if f, err := protoregistry.GlobalFiles.FindFileByPath(name); err == nil {
			return f
		}
	}
	return nil
}

func goCode(f protoreflect.FileDescriptor) []byte {
	request := &pluginpb.CodeGeneratorRequest{FileToGenerate: []string{f.Path()}}
	for i := range f.Imports().Len() {
		add(request, f.Imports().Get(i).FileDescriptor)
	}
	add(request, f)
	plugin, err := protogen.Options{}.New(request)
	if err != nil {
		log.Fatal(err)
	}
	internal_gengo.GenerateFile(plugin, plugin.FilesByPath[f.Path()])
	response := plugin.Response()
	if response.Error != nil {
		log.Fatal(response.GetError())
	}
	return []byte(response.File[0].GetContent())
}

// add appends the file f to the request, after all files that f imports.
func add(r *pluginpb.CodeGeneratorRequest, f protoreflect.FileDescriptor) {
	for _, have := range r.ProtoFile {
		if have.GetName() == f.Path() {
			return
		}
	}
	for i := range f.Imports().Len() {
		add(r, f.Imports().Get(i).FileDescriptor)
	}
	r.ProtoFile = append(r.ProtoFile, protodesc.ToFileDescriptorProto(f))
}
