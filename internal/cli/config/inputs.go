package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/config/keyfiles"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/text/quote"
)

// inputs are the flags that select the files of 'concord apply'.
type inputs struct {
	files     layers
	documents []string
	format    string
}

func formatNames() (names []string) {
	for _, format := range configfile.Formats {
		names = append(names, string(format))
	}
	return names
}

func (in *inputs) check() error {
	if in.format == "jsonc" {
		in.format = string(configfile.JSON)
	}
	switch {
	case len(in.files) == 0:
		return usererr.Usage(errors.New("missing flag --file"), "Specify a directory or file with -f.")
	case in.format != "" && !slices.Contains(formatNames(), in.format):
		return usererr.Usagef("invalid value %q for --format: must be %s", in.format, output.OneOf(formatNames()))
	}
	for _, d := range in.documents {
		if err := configfile.Selector(d).Check(); err != nil {
			return usererr.Usagef("invalid value for --document: %v", err)
		}
	}
	return nil
}

func (in *inputs) selectors() (all []configfile.Selector) {
	for _, d := range in.documents {
		all = append(all, configfile.Selector(d))
	}
	return all
}

// read merges all configuration inputs. It fails if all of them are empty.
func (in *inputs) read(std cmdutil.Streams, prune bool) (*configfile.File, error) {
	if err := in.check(); err != nil {
		return nil, err
	}
	var all []configfile.Layer
	var empty []string
	var emptyMaps []*configfile.Path
	matched := map[string]bool{}
	for _, path := range in.files {
		documents, err := in.readDocuments(std, path)
		if err == nil {
			documents, err = in.selectDocuments(std, path, documents, matched)
		}
		if err != nil {
			return nil, err
		}
		values := 0
		for _, d := range documents {
			for _, warning := range d.Warnings {
				fmt.Fprintf(std.Err, "warning: %s: %s\n", path, warning)
			}
			all = append(all, configfile.Layer{Name: path, Entries: d.Entries, Directory: d.Line == 0})
			emptyMaps = append(emptyMaps, d.EmptyMaps...)
			values += len(d.Entries)
		}
		if values > 0 {
			continue
		}
		// Reject an empty input if it is a pipe, or if --prune is set. The command that generates
		// the input may have failed.
		if len(documents) == 0 && len(in.files) > 1 && (prune || isPipe(path)) {
			return nil, usererr.Usage(fmt.Errorf("%s contains no values; nothing was done", path),
				"Check the command that writes this input. If the layer is meant to be empty, write a comment into its file.")
		}
		empty = append(empty, path)
	}
	if len(empty) == len(in.files) {
		return nil, usererr.Usage(fmt.Errorf("%s contains no values; nothing was done", empty[0]), "Check the path and the content.")
	}
	for _, path := range empty {
		fmt.Fprintf(std.Err, "note: %s contains no values, and changes nothing\n", path)
	}
	for _, d := range in.documents {
		if !matched[d] {
			return nil, usererr.Usagef("--document %s selects no document; nothing was done", quote.Shell(d))
		}
	}
	merged, notes, err := configfile.Merge(all...)
	if err != nil {
		return nil, usererr.Usage(err, "Nothing was written.")
	}
	for _, note := range notes {
		fmt.Fprintf(std.Err, "note: %s\n", note)
	}
	return &configfile.File{Entries: merged, EmptyMaps: emptyMaps}, nil
}

func isPipe(path string) bool {
	info, err := os.Stat(path)
	return path == "-" || err == nil && info.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) != 0
}

// selectDocuments returns the only document of a file, or the documents that --document selects. It
// records in matched which values of --document have selected a document.
func (in *inputs) selectDocuments(
	std cmdutil.Streams, path string, all []configfile.Document, matched map[string]bool,
) ([]configfile.Document, error) {
	var selected []configfile.Document
	for _, d := range in.documents {
		found := configfile.Selector(d).Select(all, in.selectors()...)
		matched[d], selected = matched[d] || len(found) > 0, append(selected, found...)
	}
	in.warnOfSelection(std, path, all, selected)
	if len(all) < 2 {
		return all, nil
	}
	if len(selected) > 0 {
		return selected, nil
	}
	var lines []string
	for _, d := range all[:min(len(all), 20)] {
		lines = append(lines, strconv.Itoa(d.Line))
	}
	return nil, usererr.Usage(
		fmt.Errorf("%s has %d documents, which start in the lines %s, and none is selected", path, len(all), strings.Join(lines, ", ")),
		"Nothing was written. --document base selects those without a profile; add others with --document NAME=VALUE or --document NUMBER.")
}

// warnOfSelection warns if --document picks other documents from a multi-document file than Spring
// Boot would.
func (in *inputs) warnOfSelection(std cmdutil.Streams, path string, all, selected []configfile.Document) {
	used := map[int]bool{} // by line
	for _, d := range selected {
		used[d.Line] = true
	}
	restricted := func(d configfile.Document) bool { return len(d.Conditions(in.selectors())) > 0 }
	hasProfiles := len(selected) > 0 && slices.ContainsFunc(all, restricted)
	for _, d := range all {
		var named []configfile.Entry
		matches := false
		for _, s := range in.documents {
			named, matches = append(named, configfile.Selector(s).Named(d)...), matches || configfile.Selector(s).Matches(d)
		}
		// Look for a Spring profile expression such as "prod | qa", which --document does not
		// evaluate.
		switch i := slices.IndexFunc(named, func(e configfile.Entry) bool { return strings.ContainsAny(string(e.Value), "!&|") }); {
		case len(all) == 1 && len(named) > 0 && !matches:
			fmt.Fprintf(std.Err, "warning: %s: %s: this document is used although it contains %q, because the file has no other\n",
				path, named[0].Source, named[0].Value)
		case used[d.Line] && len(named) > 0 && !matches && i < 0:
			fmt.Fprintf(std.Err, "warning: %s: %s: this document is used although it contains %q, because a number applies to all files\n",
				path, named[0].Source, named[0].Value)
		case hasProfiles && !used[d.Line] && !restricted(d):
			fmt.Fprintf(std.Err, "warning: %s: line %d: this document has no profile, and is not used; --document base selects it\n", path, d.Line)
		case i >= 0 && !used[d.Line]:
			fmt.Fprintf(std.Err, "warning: %s: %s: this document is not used: --document does not evaluate %q; to use it, specify its number\n",
				path, named[i].Source, named[i].Value)
		}
	}
}

// readDocuments parses the input at path. If the input is empty, it returns no document.
func (in *inputs) readDocuments(std cmdutil.Streams, path string) ([]configfile.Document, error) {
	var data []byte
	format := configfile.Format(in.format)
	switch info, err := os.Stat(path); {
	case path == "-":
		if format == "" {
			return nil, usererr.Usagef("standard input has no file name; specify its format with --format")
		}
		if data, err = configfile.ReadAll(std.In, configfile.MaxBytes); err != nil {
			return nil, fmt.Errorf("read standard input: %w", err)
		}
	case err != nil:
		return nil, err
	case info.IsDir() && format != "" && len(in.files) == 1:
		return nil, usererr.Usage(fmt.Errorf("--format has no effect on the directory %s, whose files are stored unchanged", path),
			"Omit --format, or write -f before each file.")
	case info.IsDir():
		return readDirectory(std, path)
	case info.Size() > configfile.MaxBytes:
		return nil, usererr.Usagef("%s has %d bytes; the maximum is %d", path, info.Size(), int64(configfile.MaxBytes))
	default:
		// With several inputs, --format applies only to the files whose extension does not indicate
		// a format.
		named, err := configfile.FormatOf(path)
		if err != nil && format == "" {
			return nil, usererr.Usage(err, "If the file has one of these formats, rename it or specify --format.\n"+
				"To store another format, such as INI, unchanged in one key, put the file in a directory, and apply the directory.")
		}
		if err == nil && (format == "" || len(in.files) > 1) {
			format = named
		}
		if data, err = readFile(path, configfile.MaxBytes); err != nil {
			return nil, err
		}
	}
	if text, err := configfile.DecodeText(data); err == nil && strings.TrimSpace(text) == "" {
		return nil, nil
	}
	documents, err := configfile.ParseDocuments(format, data)
	if err != nil {
		return nil, usererr.Usage(fmt.Errorf("%s: %w", path, err), "Correct the file. Nothing was written.")
	}
	if len(documents) == 0 { // only comments
		documents = []configfile.Document{{Line: 1}}
	}
	return documents, nil
}

func readDirectory(std cmdutil.Streams, path string) ([]configfile.Document, error) {
	dir, err := keyfiles.ReadDirectory(path)
	if len(dir.Ignored) > 0 {
		fmt.Fprintf(std.Err, "ignored hidden and temporary files: %s\n", strings.Join(dir.Ignored, ", "))
	}
	if len(dir.Empty) > 0 {
		fmt.Fprintf(std.Err, "ignored empty directories: %s\n", strings.Join(dir.Empty, ", "))
	}
	if len(dir.Entries) == 0 {
		return nil, err
	}
	warnOfMarks(std, dir.Entries)
	return []configfile.Document{{File: configfile.File{Entries: dir.Entries}}}, err
}

func readFile(path string, limit int64) ([]byte, error) {
	in, closeFile, err := childprocess.OpenInput(path)
	if err != nil {
		return nil, err
	}
	defer closeFile()
	return configfile.ReadAll(in, limit)
}

// warnOfMarks warns of byte-order marks: editors hide them, and few programs expect them in values.
func warnOfMarks(std cmdutil.Streams, files []configfile.Entry) {
	var marked []string
	for _, f := range files {
		if start := string(f.Value[:min(3, len(f.Value))]); start == "\uFEFF" || strings.HasPrefix(start, "\xff\xfe") ||
			strings.HasPrefix(start, "\xfe\xff") {
			marked = append(marked, f.Source)
		}
	}
	if len(marked) > 0 {
		fmt.Fprintf(std.Err, "warning: %d files start with a byte-order mark, for example %s. "+
			"Their values contain the mark; save text files as UTF-8 without a mark\n", len(marked), marked[0])
	}
}
