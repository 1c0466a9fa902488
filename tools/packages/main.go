// Command packages creates the files of a release in a directory: programs, deb and rpm packages,
// images, the libraries for Python and TypeScript, a software bill of materials and checksums. Two
// runs for the same commit create identical files if the version of Go is the same.
//
// Usage, in the root of the repository:
//
//	packages [-out dist] [-platforms linux/amd64,linux/arm64,...] [-only-libraries | -no-libraries]
package main

import (
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

const allPlatforms = "linux/amd64,linux/arm64,darwin/amd64,darwin/arm64,windows/amd64"

func main() {
	out := flag.String("out", "dist", "directory for the files; it is created")
	platforms := flag.String("platforms", allPlatforms, "systems and processors, separated by commas")
	onlyLibraries := flag.Bool("only-libraries", false, "create only the wheel and the npm archive")
	noLibraries := flag.Bool("no-libraries", false, "omit the wheel and the npm archive")
	flag.Parse()
	if err := run(*out, strings.Split(*platforms, ","), *onlyLibraries, *noLibraries); err != nil {
		fmt.Fprintln(os.Stderr, "packages:", err)
		os.Exit(1)
	}
}

func run(out string, platforms []string, onlyLibraries, noLibraries bool) (err error) {
	if err := prepare(out); err != nil {
		return err
	}
	var files []string
	if !noLibraries {
		if files, err = libraries(out); err != nil {
			return err
		}
	}
	if onlyLibraries {
		return writeSums(out, files)
	}
	scratch, err := os.MkdirTemp("", "packages-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	host, err := build(filepath.Join(scratch, "concord"), runtime.GOOS+"/"+runtime.GOARCH)
	if err != nil {
		return err
	}
	r, err := newRelease(host)
	if err != nil {
		return err
	}
	if r.documents, err = documents(host.path, r); err != nil {
		return err
	}
	if err := r.writeDocuments(scratch); err != nil {
		return err
	}
	for _, platform := range platforms {
		name := "concord-" + strings.ReplaceAll(platform, "/", "-")
		if strings.HasPrefix(platform, "windows/") {
			name += ".exe"
		}
		create := build
		if platform == host.platform {
			create = host.copy
		}
		p, err := create(filepath.Join(out, name), platform)
		if err != nil {
			return err
		}
		r.programs, files = append(r.programs, p), append(files, name)
		if arch, ok := strings.CutPrefix(platform, "linux/"); ok {
			created, err := r.linux(out, p, arch)
			if err != nil {
				return err
			}
			files = append(files, created...)
		}
	}
	if err := r.writeMaterials(filepath.Join(out, materialsName)); err != nil {
		return err
	}
	files = append(files, materialsName)
	if err := writeSums(out, files); err != nil {
		return err
	}
	fmt.Printf("concord %s: %d files in %s\n", r.version, len(files)+1, out)
	return nil
}

// prepare creates the directory out, and deletes the files of an earlier run.
func prepare(out string) error {
	if err := os.MkdirAll(out, 0o755); err != nil {
		return err
	}
	old, err := filepath.Glob(filepath.Join(out, `concord[_.\-]*`))
	for _, file := range old {
		err = errors.Join(err, os.Remove(file))
	}
	return err
}

// linux creates the packages and the image for Linux, and returns their names.
func (r *release) linux(out string, p program, arch string) (files []string, err error) {
	for _, create := range []func(string, program, string) (string, error){r.deb, r.rpm, r.image} {
		file, err := create(out, p, arch)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	return files, nil
}

// writeSums writes the checksums of files in the format of sha256sum.
func writeSums(dir string, files []string) error {
	slices.Sort(files)
	var sums strings.Builder
	for _, name := range files {
		data, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(data), name)
	}
	return os.WriteFile(filepath.Join(dir, "SHA256SUMS"), []byte(sums.String()), 0o644)
}

// createFile creates a file and calls write for it.
func createFile(path string, write func(*os.File) error) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	if err := errors.Join(write(f), f.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}
