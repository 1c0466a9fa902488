package main

import (
	"archive/tar"
	"archive/zip"
	"compress/gzip"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/BurntSushi/toml"
)

const pythonDir, typescriptDir = "sdk/python", "sdk/typescript"

// libraryTime is the modification time of all files in the archives of the client libraries. A
// fixed time makes these archives reproducible.
var libraryTime = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// libraries packages the client libraries for Python (a wheel) and TypeScript (an npm archive), and
// returns the file names.
func libraries(out string) ([]string, error) {
	python, pythonErr := wheel(out)
	if _, err := exec.LookPath("npm"); err != nil { // the packages for servers need only Go
		fmt.Println("warning: the npm archive is omitted, because it needs Node.js 26")
		return []string{python}, pythonErr
	}
	typescript, typescriptErr := npmArchive(out)
	return []string{python, typescript}, errors.Join(pythonErr, typescriptErr)
}

// contents contains the files of an archive by their names.
type contents map[string][]byte

// read loads the files that match the glob patterns from disk, and adds them to the archive c under
// the directory dir.
func (c contents) read(dir string, patterns ...string) error {
	for _, pattern := range patterns {
		files, err := filepath.Glob(pattern)
		if len(files) == 0 {
			return errors.Join(fmt.Errorf("no file matches %s", pattern), err)
		}
		for _, file := range files {
			if c[dir+filepath.Base(file)], err = os.ReadFile(file); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c contents) names() []string { return slices.Sorted(maps.Keys(c)) }

// wheelMetadata returns two things for the Python wheel: the start of its file name, and the
// content of its METADATA file.
func wheelMetadata() (stem string, metadata []byte, err error) {
	var file struct {
		Project struct {
			Name, Version, Description, Readme string
			Python                             string `toml:"requires-python"`
			Dependencies, Classifiers          []string
		}
	}
	if _, err := toml.DecodeFile(pythonDir+"/pyproject.toml", &file); err != nil {
		return "", nil, err
	}
	p := file.Project
	metadata = fmt.Appendf(nil, "Metadata-Version: 2.1\nName: %s\nVersion: %s\nSummary: %s\nRequires-Python: %s\n",
		p.Name, p.Version, p.Description, p.Python)
	for _, dependency := range p.Dependencies {
		metadata = fmt.Appendf(metadata, "Requires-Dist: %s\n", dependency)
	}
	for _, classifier := range p.Classifiers {
		metadata = fmt.Appendf(metadata, "Classifier: %s\n", classifier)
	}
	readme, err := os.ReadFile(filepath.Join(pythonDir, p.Readme))
	metadata = fmt.Appendf(metadata, "Description-Content-Type: text/markdown\n\n%s", readme)
	return strings.ReplaceAll(p.Name, "-", "_") + "-" + p.Version, metadata, err
}

// wheel writes the Python library as a wheel archive. It does not use Python's build tools, because
// they would write their own version into the archive.
func wheel(out string) (string, error) {
	stem, metadata, err := wheelMetadata()
	info, source := stem+".dist-info/", pythonDir+"/src/concord/"
	files := contents{
		info + "METADATA":         metadata,
		info + "entry_points.txt": []byte("[pytest11]\nconcord = concord._pytest_plugin\n"),
		info + "WHEEL":            []byte("Wheel-Version: 1.0\nGenerator: concord\nRoot-Is-Purelib: true\nTag: py3-none-any\n"),
	}
	if err = errors.Join(err, files.read("concord/", source+"*.py", source+"py.typed"), files.read(info, "LICENSE")); err != nil {
		return "", err
	}
	var record []byte
	for _, name := range files.names() {
		sum := sha256.Sum256(files[name])
		record = fmt.Appendf(record, "%s,sha256=%s,%d\n", name, base64.RawURLEncoding.EncodeToString(sum[:]), len(files[name]))
	}
	files[info+"RECORD"] = fmt.Appendf(record, "%sRECORD,,\n", info)
	result := stem + "-py3-none-any.whl"
	return result, createFile(filepath.Join(out, result), func(f *os.File) error {
		archive := zip.NewWriter(f)
		for _, name := range files.names() {
			header := &zip.FileHeader{Name: name, Method: zip.Deflate, Modified: libraryTime}
			header.SetMode(0o644)
			w, err := archive.CreateHeader(header)
			if err != nil {
				return err
			}
			if _, err := w.Write(files[name]); err != nil {
				return err
			}
		}
		return archive.Close()
	})
}

// npmArchive writes the TypeScript library as an npm archive. It does not run 'npm pack', because
// the output of that command depends on the permission bits of the files.
func npmArchive(out string) (string, error) {
	compiled, err := os.MkdirTemp("", "typescript-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(compiled)
	install := []string{"install", "--include=dev", "--no-save", "--ignore-scripts", "--no-audit", "--no-fund"}
	for _, args := range [][]string{install, {"run", "build", "--", compiled}} {
		cmd := exec.Command("npm", args...)
		cmd.Dir = typescriptDir
		if output, err := cmd.CombinedOutput(); err != nil {
			return "", fmt.Errorf("compile the TypeScript library, which needs Node.js 26: %w\n%s", err, output)
		}
	}
	files := contents{}
	var manifest struct{ Name, Version string }
	err = errors.Join(files.read("package/dist/", compiled+"/*.*"), files.read("package/dist/cjs/", compiled+"/cjs/*"),
		files.read("package/", "LICENSE", typescriptDir+"/README.md", typescriptDir+"/package.json"))
	if err = errors.Join(err, json.Unmarshal(files["package/package.json"], &manifest)); err != nil {
		return "", err
	}
	archive := newArchive(&release{time: libraryTime})
	for _, name := range files.names() {
		archive.add(tar.Header{Name: name, Mode: 0o644}, files[name])
	}
	data, err := archive.close()
	if err != nil {
		return "", err
	}
	result := manifest.Name + "-" + manifest.Version + ".tgz"
	return result, createFile(filepath.Join(out, result), func(f *os.File) error {
		w := gzip.NewWriter(f)
		_, err := w.Write(data)
		return errors.Join(err, w.Close())
	})
}
