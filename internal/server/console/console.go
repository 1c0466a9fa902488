// Package console serves the files of the web console, which are built from the directory ui. The
// console uses only the public HTTP API. docs/contributing/console.md describes how to change it.
package console

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
)

// Path is the path of the console on a member.
const Path = "/ui/"

//go:embed ui/index.html ui/icon.svg ui/lib/main.* ui/lib/codemirror.js ui/lib/uplot.js ui/lib/yaml.js ui/lib/licenses.txt
var embedded embed.FS

// contentTypes maps the extensions of the served files to their media types. Package mime is not
// used, because it reads the tables of the operating system, and some versions of Windows declare
// scripts as plain text.
var contentTypes = map[string]string{
	".html": "text/html; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".svg":  "image/svg+xml",
	".txt":  "text/plain; charset=utf-8",
}

// policy is the Content Security Policy of the console. It lets the browser load only the console's
// own files. It also requires Trusted Types, so the browser rejects every attempt of a script to
// insert a string as HTML.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// file is a file in both encodings.
type file struct {
	plain, compressed []byte
	hash              string
}

func load(name string) *file {
	plain, _ := embedded.ReadFile(name) // the name is from the same file system
	var compressed bytes.Buffer
	w, _ := gzip.NewWriterLevel(&compressed, gzip.BestCompression) // the level is valid
	_, _ = w.Write(plain)                                          // a bytes.Buffer returns no error
	_ = w.Close()
	sum := sha256.Sum256(plain)
	return &file{plain, compressed.Bytes(), fmt.Sprintf("%x", sum[:12])}
}

// Handler returns the handler for [Path] and all paths below it. Each file is compressed once, when
// it is first requested.
func Handler() http.HandlerFunc {
	files := map[string]func() *file{}
	_ = fs.WalkDir(embedded, "ui", func(name string, _ fs.DirEntry, _ error) error { // embedded files cause no errors
		if contentTypes[path.Ext(name)] != "" {
			files["/"+name] = sync.OnceValue(func() *file { return load(name) })
		}
		return nil
	})
	return func(w http.ResponseWriter, r *http.Request) {
		name := r.URL.Path
		if name == Path {
			name += "index.html"
		}
		switch {
		case r.Method != http.MethodGet && r.Method != http.MethodHead:
			w.Header().Set("Allow", "GET, HEAD")
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
		case files[name] == nil:
			http.NotFound(w, r)
		default:
			files[name]().serve(w, r, contentTypes[path.Ext(name)])
		}
	}
}

func (f *file) serve(w http.ResponseWriter, r *http.Request, contentType string) {
	h := w.Header()
	h.Set("Content-Type", contentType)
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cache-Control", "no-cache") // browsers compare the ETag, so an upgrade takes effect at the next reload
	h.Add("Vary", "Accept-Encoding")
	body, etag := f.plain, f.hash
	if httpapi.AcceptsEncoding(r.Header, "gzip") {
		h.Set("Content-Encoding", "gzip")
		body, etag = f.compressed, etag+"-gzip"
	}
	h.Set("ETag", `"`+etag+`"`)
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(body))
}

// Redirect redirects a browser from / or /ui to the console. The URL in the header Location is
// relative, so that the redirect also works behind a reverse proxy that adds a path prefix.
func Redirect(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Location", strings.TrimPrefix(Path, "/"))
	w.WriteHeader(http.StatusFound)
}
