package main

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	_ "github.com/goreleaser/nfpm/v2/deb" // registers the format
	"github.com/goreleaser/nfpm/v2/files"
	_ "github.com/goreleaser/nfpm/v2/rpm" // registers the format
)

const (
	license     = "Apache-2.0"
	homepage    = "https://github.com/concord-kv/concord"
	summary     = "strongly consistent key-value store for coordination and configuration"
	description = "Concord replicates data with Raft and supports etcd v3 clients."

	serviceUser = "concord" // created by deploy/packages/preinstall.sh
)

func (r *release) deb(out string, p program, arch string) (string, error) {
	info := r.linuxPackage(p, arch)
	info.Recommends = []string{"ca-certificates"} // for backups in S3
	info.Section, info.Priority, info.Deb.Predepends = "database", "optional", []string{"passwd"}
	info.Description = summary + "\n" + description // in a deb package, the first line is the summary
	return r.pack("deb", out, info)
}

func (r *release) rpm(out string, p program, arch string) (string, error) {
	info := r.linuxPackage(p, arch)
	info.Release, info.RPM.BuildHost, info.RPM.Summary = "1", "localhost", summary
	info.Depends = []string{"/usr/sbin/useradd"}
	for _, c := range info.Contents {
		c.Destination = strings.Replace(c.Destination, "/zsh/vendor-completions/", "/zsh/site-functions/", 1)
	}
	return r.pack("rpm", out, info)
}

// pack writes a package and returns its name.
func (r *release) pack(format, out string, info *nfpm.Info) (string, error) {
	packager, err := nfpm.Get(format)
	if err != nil {
		return "", err
	}
	info = nfpm.WithDefaults(info)
	name := packager.ConventionalFileName(info)
	err = createFile(filepath.Join(out, name), func(f *os.File) error { return packager.Package(info, f) })
	if err != nil {
		return "", fmt.Errorf("create %s: %w", name, err)
	}
	return name, nil
}

// linuxPackage returns the content that deb and rpm packages share.
func (r *release) linuxPackage(p program, arch string) *nfpm.Info {
	info := &nfpm.Info{
		Name: "concord", Arch: arch, Version: r.version, VersionSchema: "none", MTime: r.time,
		Maintainer: "Concord contributors <" + homepage + ">", Description: description, Homepage: homepage, License: license,
	}
	info.Scripts = nfpm.Scripts{
		PreInstall: "deploy/packages/preinstall.sh", PostInstall: "deploy/packages/postinstall.sh",
		PreRemove: "deploy/packages/preremove.sh", PostRemove: "deploy/packages/postremove.sh",
	}
	add := func(kind, from, to, owner string, mode fs.FileMode) {
		info.Contents = append(info.Contents, &files.Content{
			Source: from, Destination: to, Type: kind, FileInfo: &files.ContentFileInfo{Owner: owner, Group: owner, Mode: mode, MTime: r.time},
		})
	}
	add(files.TypeFile, p.path, "/usr/bin/concord", "root", 0o755)
	add(files.TypeFile, "deploy/systemd/concord.service", "/usr/lib/systemd/system/concord.service", "root", 0o644)
	add(files.TypeDir, "", "/etc/concord", "root", 0o755)
	add(files.TypeConfigNoReplace, "deploy/packages/concord.yaml", "/etc/concord/concord.yaml", "root", 0o644)
	add(files.TypeDir, "", "/etc/concord/keys", serviceUser, 0o700)
	add(files.TypeFile, "LICENSE", "/usr/share/doc/concord/copyright", "root", 0o644)
	for _, d := range r.documents {
		add(files.TypeFile, d.file, d.path, "root", 0o644)
	}
	return info
}
