package main

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"os"
	"path/filepath"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

const (
	// imageName is the name of the image after 'docker load' or 'podman load'.
	imageName = "concord:latest"
	// imageUser is the user ID and the group ID with which the program runs in the container.
	imageUser = 65532
	// imageData is the path of the data volume in the container. Docker gives a new volume the same
	// owner as this directory has in the image.
	imageData = "/var/lib/concord"
)

// image writes a container image that contains only the executable p. It returns the name of the
// image file.
func (r *release) image(out string, p program, arch string) (string, error) {
	content, err := r.imageLayer(p)
	if err != nil {
		return "", err
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(content)), nil
	}, tarball.WithMediaType(types.OCILayer))
	if err != nil {
		return "", err
	}
	created := v1.Time{Time: r.time}
	img := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	img, err = mutate.Append(img, mutate.Addendum{Layer: layer, MediaType: types.OCILayer, History: v1.History{Created: created, CreatedBy: "make packages"}})
	if err != nil {
		return "", err
	}
	config, err := img.ConfigFile()
	if err != nil {
		return "", err
	}
	config = config.DeepCopy()
	config.OS, config.Architecture, config.Created = "linux", arch, created
	config.Config = v1.Config{
		User: "65532:65532", WorkingDir: imageData, Entrypoint: []string{"concord"}, Cmd: []string{"--help"},
		Env:          []string{"PATH=/usr/local/bin"},
		ExposedPorts: map[string]struct{}{"2379/tcp": {}, "2380/tcp": {}, "7946/tcp": {}, "7946/udp": {}},
		Volumes:      map[string]struct{}{imageData: {}},
		Labels: map[string]string{
			"org.opencontainers.image.title": "Concord", "org.opencontainers.image.version": r.version, "org.opencontainers.image.revision": r.commit,
			"org.opencontainers.image.source": homepage, "org.opencontainers.image.licenses": license,
		},
	}
	if img, err = mutate.ConfigFile(img, config); err != nil {
		return "", err
	}
	name := "concord-image-" + arch + ".tar"
	return name, createFile(filepath.Join(out, name), func(f *os.File) error { return r.writeImage(f, img) })
}

// imageLayer returns the files of the image as a tar archive.
func (r *release) imageLayer(p program) ([]byte, error) {
	program, err := os.ReadFile(p.path)
	if err != nil {
		return nil, err
	}
	var authorities bytes.Buffer
	for root := range bundle.Roots() {
		if root.Constraint == nil { // a PEM file cannot contain constraints
			if err := pem.Encode(&authorities, &pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate}); err != nil {
				return nil, err
			}
		}
	}
	w := newArchive(r)
	for _, dir := range []string{"etc", "etc/ssl", "etc/ssl/certs", "usr", "usr/local", "usr/local/bin", "var", "var/lib"} {
		w.add(tar.Header{Typeflag: tar.TypeDir, Name: dir + "/", Mode: 0o755}, nil)
	}
	w.add(tar.Header{Typeflag: tar.TypeDir, Name: imageData[1:] + "/", Mode: 0o700, Uid: imageUser, Gid: imageUser}, nil)
	w.add(tar.Header{Name: "etc/passwd", Mode: 0o644}, []byte("concord:x:65532:65532::"+imageData+":/sbin/nologin\n"))
	w.add(tar.Header{Name: "etc/group", Mode: 0o644}, []byte("concord:x:65532:\n"))
	w.add(tar.Header{Name: "etc/ssl/certs/ca-certificates.crt", Mode: 0o644}, authorities.Bytes())
	w.add(tar.Header{Name: "usr/local/bin/concord", Mode: 0o755}, program)
	w.add(tar.Header{Typeflag: tar.TypeSymlink, Name: "usr/local/bin/etcd", Linkname: "concord", Mode: 0o777}, nil)
	return w.close()
}

// archive is a tar archive in memory. Each file in it gets the timestamp of the release's Git
// commit.
type archive struct {
	release *release
	data    bytes.Buffer
	tar     *tar.Writer
	err     error // the first error
}

func newArchive(r *release) *archive {
	a := &archive{release: r}
	a.tar = tar.NewWriter(&a.data)
	return a
}

func (a *archive) add(h tar.Header, data []byte) {
	if a.err != nil {
		return
	}
	if h.Typeflag == 0 {
		h.Typeflag = tar.TypeReg
	}
	h.Size, h.ModTime, h.Format = int64(len(data)), a.release.time, tar.FormatPAX
	a.err = a.tar.WriteHeader(&h)
	if a.err == nil {
		_, a.err = a.tar.Write(data)
	}
}

func (a *archive) close() ([]byte, error) {
	if a.err == nil {
		a.err = a.tar.Close()
	}
	return a.data.Bytes(), a.err
}

// writeImage writes an OCI image layout as a tar archive. It adds the file manifest.json, so that
// the archive also has the format of 'docker save'. Older versions of Docker can load only that
// format.
func (r *release) writeImage(w io.Writer, img v1.Image) error {
	manifest, err := img.Manifest()
	if err != nil {
		return err
	}
	rawManifest, err1 := img.RawManifest()
	digest, err2 := img.Digest()
	config, err3 := img.RawConfigFile()
	layer, err4 := firstLayer(img)
	blob := func(h v1.Hash) string { return "blobs/" + h.Algorithm + "/" + h.Hex }
	layout, err5 := json.Marshal(map[string]string{"imageLayoutVersion": "1.0.0"})
	index, err6 := json.Marshal(v1.IndexManifest{SchemaVersion: 2, MediaType: types.OCIImageIndex, Manifests: []v1.Descriptor{{
		MediaType: types.OCIManifestSchema1, Size: int64(len(rawManifest)), Digest: digest,
		Annotations: map[string]string{"org.opencontainers.image.ref.name": imageName, "io.containerd.image.name": "docker.io/library/" + imageName},
	}}})
	docker, err7 := json.Marshal([]map[string]any{{
		"Config": blob(manifest.Config.Digest), "RepoTags": []string{imageName}, "Layers": []string{blob(manifest.Layers[0].Digest)},
	}})
	if err := errors.Join(err1, err2, err3, err4, err5, err6, err7); err != nil {
		return err
	}
	a := newArchive(r)
	a.add(tar.Header{Name: "oci-layout", Mode: 0o644}, layout)
	a.add(tar.Header{Name: "index.json", Mode: 0o644}, index)
	a.add(tar.Header{Name: "manifest.json", Mode: 0o644}, docker)
	a.add(tar.Header{Name: blob(digest), Mode: 0o644}, rawManifest)
	a.add(tar.Header{Name: blob(manifest.Config.Digest), Mode: 0o644}, config)
	a.add(tar.Header{Name: blob(manifest.Layers[0].Digest), Mode: 0o644}, layer)
	data, err := a.close()
	if err != nil {
		return err
	}
	_, err = w.Write(data)
	return err
}

// firstLayer returns the compressed content of the first layer.
func firstLayer(img v1.Image) ([]byte, error) {
	layers, err := img.Layers()
	if err != nil {
		return nil, err
	}
	content, err := layers[0].Compressed()
	if err != nil {
		return nil, err
	}
	defer content.Close()
	return io.ReadAll(content)
}
