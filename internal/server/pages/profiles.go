package pages

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/url"
	"runtime"
	"runtime/pprof"
	"runtime/trace"
	"strconv"
	"strings"
	"time"

	"github.com/google/pprof/profile"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/server/router"
	"github.com/concord-kv/concord/kv"
)

const profilesPath = "/debug/pprof/"

// AddProfiles serves Go's profiles at the paths that 'go tool pprof' uses. /debug/pprof/cmdline is
// not served, because the command line may contain secrets.
//
// It does not use package net/http/pprof. Importing that package would publish the profiles without
// authentication on [http.DefaultServeMux], which belongs to the embedding program.
func AddProfiles(p *router.Router) {
	for page, h := range map[string]http.HandlerFunc{
		"":        serveNamedProfile,
		"profile": recordingPage(pprof.StartCPUProfile, pprof.StopCPUProfile, 30*time.Second),
		"trace":   recordingPage(trace.Start, trace.Stop, time.Second),
		"symbol":  serveSymbols,
		"cmdline": http.NotFound,
	} {
		p.RequireRight(profilesPath+page, kv.ReadTelemetry, h)
	}
}

// recordingPage returns an HTTP handler that profiles or traces this process. The handler calls
// start, waits for the duration that the request specifies, and calls stop.
func recordingPage(start func(io.Writer) error, stop func(), defaultDuration time.Duration) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		setContentType(w, binaryType)
		if err := start(w); err != nil {
			profileError(w, http.StatusInternalServerError, "cannot start the recording: "+err.Error())
			return
		}
		defer stop()
		retry.Sleep(r.Context(), cmp.Or(requestedDuration(r), defaultDuration))
	}
}

// requestedDuration returns the value of the parameter "seconds", or 0 if it is missing or invalid.
func requestedDuration(r *http.Request) time.Duration {
	d, _ := time.ParseDuration(r.FormValue("seconds") + "s")
	return max(d, 0)
}

// serveNamedProfile serves a profile of the runtime, such as "heap", or the list of all profiles.
func serveNamedProfile(w http.ResponseWriter, r *http.Request) {
	name := strings.TrimPrefix(r.URL.Path, profilesPath)
	p := pprof.Lookup(name)
	debug, _ := strconv.Atoi(r.FormValue("debug")) // 0 selects the binary format
	switch {
	case name == "":
		listProfiles(w)
	case p == nil:
		profileError(w, http.StatusNotFound, "unknown profile")
	case r.FormValue("seconds") == "":
		gc, _ := strconv.Atoi(r.FormValue("gc"))
		if name == "heap" && gc > 0 {
			runtime.GC()
		}
		contentType := binaryType
		if debug != 0 {
			contentType = plainType
		}
		setContentType(w, contentType)
		_ = p.WriteTo(w, debug) // fails only if the client has gone
	case requestedDuration(r) == 0 || debug != 0:
		profileError(w, http.StatusBadRequest, "seconds must be a positive number, and cannot be combined with debug")
	default:
		change, err := profileChange(r.Context(), p, requestedDuration(r))
		if err != nil {
			profileError(w, http.StatusInternalServerError, "cannot record the profile: "+err.Error())
			return
		}
		setContentType(w, binaryType)
		_ = change.Write(w) // fails only if the client has gone
	}
}

// profileChange waits for the duration d, and returns by how much the values of p have changed in
// this time.
func profileChange(ctx context.Context, p *pprof.Profile, d time.Duration) (*profile.Profile, error) {
	before, err := readProfile(p)
	if err != nil {
		return nil, err
	}
	if !retry.Sleep(ctx, d) {
		return nil, ctx.Err()
	}
	after, err := readProfile(p)
	if err != nil {
		return nil, err
	}
	before.Scale(-1)
	change, err := profile.Merge([]*profile.Profile{before, after})
	if err != nil {
		return nil, err
	}
	change.DurationNanos = after.TimeNanos - before.TimeNanos
	return change, nil
}

func readProfile(p *pprof.Profile) (*profile.Profile, error) {
	var encoded bytes.Buffer
	if err := p.WriteTo(&encoded, 0); err != nil {
		return nil, err
	}
	return profile.Parse(&encoded)
}

func listProfiles(w http.ResponseWriter) {
	setContentType(w, "text/html; charset=utf-8")
	fmt.Fprint(w, "<!doctype html>\n<title>Profiles</title>\n<ul>\n")
	for _, p := range pprof.Profiles() {
		fmt.Fprintf(w, "<li><a href=\"./%s?debug=1\">%s</a> (%d)\n", url.PathEscape(p.Name()), html.EscapeString(p.Name()), p.Count())
	}
	fmt.Fprint(w, "<li><a href=\"profile?seconds=30\">profile</a> (CPU)\n<li><a href=\"trace?seconds=1\">trace</a>\n</ul>\n")
}

// serveSymbols returns the names of the functions at a list of addresses. The list is the query, or
// the body of a POST request, and has the form 0x1234+0x5678.
func serveSymbols(w http.ResponseWriter, r *http.Request) {
	const maxListBytes = 4 << 20
	list := r.URL.RawQuery
	if r.Method == http.MethodPost {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxListBytes))
		if err != nil {
			profileError(w, http.StatusBadRequest, "cannot read the addresses: "+err.Error())
			return
		}
		list = string(body)
	}
	setContentType(w, plainType)
	fmt.Fprintln(w, "num_symbols: 1") // any number above 0 tells pprof that the program has symbols
	for text := range strings.SplitSeq(list, "+") {
		address, _ := strconv.ParseUint(text, 0, strconv.IntSize) // no function has the result of an invalid text
		if f := runtime.FuncForPC(uintptr(address)); f != nil {
			fmt.Fprintf(w, "%#x %s\n", address, f.Name())
		}
	}
}

const (
	binaryType = "application/octet-stream"
	plainType  = "text/plain; charset=utf-8"
)

func setContentType(w http.ResponseWriter, contentType string) {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("X-Content-Type-Options", "nosniff")
}

func profileError(w http.ResponseWriter, status int, message string) {
	w.Header().Set("X-Go-Pprof", "1") // makes 'go tool pprof' print the message
	http.Error(w, message, status)
}
