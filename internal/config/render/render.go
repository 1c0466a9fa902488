// Package render renders Go templates from keys and services. The functions have the names and
// results of those of consul-template
// (github.com/hashicorp/consul-template/blob/main/docs/templating-language.md).
package render

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"time"

	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/service"
)

// Limits of a template.
const (
	// MaxTemplateBytes is the maximum size of the file of a template.
	MaxTemplateBytes = 16 << 20
	maxOutputBytes   = 256 << 20
	maxLoop          = 1_000_000
	maxNesting       = 100 // of executeTemplate
	maxWarnings      = 10
)

var (
	errLargeOutput = fmt.Errorf("the output has more than %d MiB", maxOutputBytes>>20)
	errNesting     = fmt.Errorf("more than %d nested calls", maxNesting)
)

// Template is a parsed template. It is not safe for concurrent use.
type Template struct {
	// Datacenter is this cluster's name in templates, or empty. If it is "dc1", a template may
	// write "app/port@dc1" for the key "app/port".
	Datacenter string
	// ChangedLineEnds is true if the line ends are converted: the template file uses only CRLF or
	// CR, but the output uses LF.
	ChangedLineEnds bool

	parsed   *template.Template
	usesName bool
	hosts    hostCache
	failed   bool // true if the last call of Render has failed
	warnings []string

	// This is the template's previous output.
	last []byte
	// now is the time that the template function "timestamp" prints. Render updates it only when
	// the rest of the output has changed.
	now time.Time
}

// Delimiters enclose the actions of a template. The defaults are {{ and }}.
type Delimiters struct{ Left, Right string }

// Parse parses the content of a file. name is for error messages.
func Parse(name string, data []byte, d Delimiters) (*Template, error) {
	text, err := configfile.DecodeText(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	// Decode the file again with its line endings as saved, and use that text if it mixes CRLF and
	// LF. Editors do not mix them, so a mix is intentional, as in a template with HTTP headers.
	saved := textfile.DecodeCharacters(data)
	if crlf := strings.Count(saved, "\r\n"); crlf > 0 && crlf < strings.Count(saved, "\n") {
		text = saved
	}
	parsed, err := template.New(name).Delims(d.Left, d.Right).Option("missingkey=zero").Funcs(new(execution).functions()).Parse(text)
	if err != nil {
		return nil, errors.New(strings.TrimPrefix(err.Error(), "template: "))
	}
	for _, t := range parsed.Templates() {
		makeInterruptible(t.Root)
	}
	return &Template{
		parsed: parsed, usesName: strings.Contains(text, ".Name"),
		ChangedLineEnds: text != saved,
	}, nil
}

// Render executes the template with the keys in s.
//
// The template function "timestamp" advances only when something else in the output changes. If it
// always returned the current time, every output would differ, and the application would reload
// needlessly.
func (t *Template) Render(ctx context.Context, s *keymirror.Snapshot) ([]byte, error) {
	if t.now.IsZero() {
		t.now = time.Now()
	}
	t.hosts.begin(t.failed)
	e := &execution{ctx: ctx, template: t, snapshot: s, now: t.now}
	out, err := e.run()
	if err == nil && e.usedTime && !bytes.Equal(out, t.last) {
		t.now = time.Now()
		out, err = (&execution{ctx: ctx, template: t, snapshot: s, now: t.now}).run()
	}
	t.failed = err != nil
	if t.failed {
		return nil, err
	}
	if i := bytes.Index(out, []byte(noValue)); i >= 0 {
		e.warn("line %d of the output contains %s, which a template prints for a missing field or null",
			1+bytes.Count(out[:i], []byte("\n")), noValue)
	}
	t.last, t.warnings = out, e.warnings
	return out, nil
}

// noValue is the text that package template prints for nil.
const noValue = "<no value>"

// Warnings returns messages that explain why the last rendered output may be incomplete. Only the
// first few such messages are kept.
func (t *Template) Warnings() []string { return t.warnings }

// UsesDNS reports whether the template resolved host names when it was last rendered. If so, its
// output can change even though no key has changed.
func (t *Template) UsesDNS() bool { return len(t.hosts.used) > 0 }

// execution is the state of one execution of a template.
type execution struct {
	ctx      context.Context
	template *Template
	snapshot *keymirror.Snapshot
	now      time.Time

	usedTime bool
	nesting  int
	scratch  scratch
	services map[string]service.Service // by name
	warnings []string
}

func (e *execution) warn(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); len(e.warnings) < maxWarnings && !slices.Contains(e.warnings, text) {
		e.warnings = append(e.warnings, text)
	}
}

func (e *execution) functions() template.FuncMap {
	all := template.FuncMap{
		"key": e.key, "keyExists": e.keyExists, "keyOrDefault": e.keyOrDefault,
		"ls": e.list(oneLevel, false), "safeLs": e.list(oneLevel, true), "tree": e.list(allLevels, false), "safeTree": e.list(allLevels, true),
		"service": e.service, "services": e.allServices, "byTag": byTag, "byMeta": byMeta, "byPort": byPort, "lookupIP": e.lookupIP,
		"scratch": func() scratch { return e.scratch }, "executeTemplate": e.executeTemplate, "timestamp": e.timestamp,
		"parseJSON": e.parseJSON, "parseYAML": e.parseYAML,
	}
	for _, group := range []template.FuncMap{textFunctions(), encodingFunctions(), collectionFunctions(), numberFunctions()} {
		maps.Copy(all, group)
	}
	return all
}

func (e *execution) run() ([]byte, error) {
	e.scratch, e.services = scratch{}, map[string]service.Service{}
	out := output{ctx: e.ctx}
	if err := e.template.parsed.Funcs(e.functions()).Execute(&out, nil); err != nil {
		return nil, executionError{err}
	}
	return out.data, nil
}

// executionError is an error of package template whose message omits the leading word "template".
type executionError struct{ error }

func (e executionError) Error() string { return strings.TrimPrefix(e.error.Error(), "template: ") }
func (e executionError) Unwrap() error { return e.error }

func (e *execution) executeTemplate(name string, data ...any) (string, error) {
	switch {
	case len(data) > 1:
		return "", errors.New("the arguments are a name and at most one value")
	case e.nesting == maxNesting:
		return "", errNesting
	}
	e.nesting++
	defer func() { e.nesting-- }()
	out := output{ctx: e.ctx}
	err := e.template.parsed.ExecuteTemplate(&out, name, append(data, nil)[0])
	if errors.Is(err, errNesting) {
		return "", errNesting // drop the wrapping errors, which list the position of each nested call
	}
	return string(out.data), err
}

func (e *execution) timestamp(layout ...string) (string, error) {
	e.usedTime = true
	switch now := e.now.UTC(); {
	case len(layout) == 0:
		return now.Format(time.RFC3339), nil
	case len(layout) > 1:
		return "", errors.New("the only argument is a layout")
	case layout[0] == "unix":
		return strconv.FormatInt(now.Unix(), 10), nil
	default:
		return now.Format(layout[0]), nil
	}
}

// output collects the output of a template. It stops the execution with an error if the output is
// too large or the context has ended.
type output struct {
	ctx  context.Context
	data []byte
}

func (o *output) Write(p []byte) (int, error) {
	if len(p) > maxOutputBytes-len(o.data) {
		return 0, errLargeOutput
	}
	o.data = append(o.data, p...)
	return len(p), o.ctx.Err()
}

// failedAction matches the start of an [executionError]. Package template has no fields for it.
var failedAction = regexp.MustCompile(`^.*?:(\d+):(\d+): executing "[^"]*" at <([a-zA-Z]\w*)?`)

// WithPosition adds to reason the position and function at which [Template.Render] has failed.
// It omits arguments and fields, which can be values or the names of keys.
func WithPosition(reason string, err error) string {
	m := failedAction.FindStringSubmatch(err.Error())
	if m == nil {
		return reason
	}
	return strings.TrimSuffix(reason+": line "+m[1]+", column "+m[2]+", at "+m[3], ", at ")
}
