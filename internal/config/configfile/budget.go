package configfile

import (
	"errors"
	"fmt"
	"io"
)

// These limits keep a small configuration file from expanding to more data than fits into memory. A
// file expands in two ways: YAML aliases repeat values, and each nested key repeats the names of
// its parents.
const (
	// MaxBytes is the maximum size of a configuration input, such as a file. The value equals
	// gRPC's size limit for a request.
	MaxBytes = 1<<31 - 1
	// MaxValues is the maximum number of values in a file, and of files in a directory.
	MaxValues = 1_000_000
	// maxDepth is the maximum nesting depth of maps and lists. The parser libraries have the same
	// limit.
	maxDepth = 10_000
	// The keys and values that a file produces may have at most baseBytes + expansion * (size of
	// the file) bytes in total.
	baseBytes, expansion = 128 << 20, 8
)

var errTooManyValues = errors.New("the input contains more than 1,000,000 values")

// ReadAll reads an input. It returns an error if the input has more than limit bytes.
func ReadAll(r io.Reader, limit int64) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, limit+1))
	if err == nil && int64(len(data)) > limit {
		return nil, fmt.Errorf("the input has more than %d bytes", limit)
	}
	return data, err
}

// budget limits how far a configuration file can expand, for example through YAML aliases. It
// counts the resulting values and their bytes.
type budget struct {
	values          int
	bytes, maxBytes int64
}

func newBudget(text string) *budget { return &budget{maxBytes: baseBytes + expansion*int64(len(text))} }

// spend counts one value with the given size.
func (b *budget) spend(line, size int) error {
	b.values++
	b.bytes += int64(size)
	switch {
	case b.values > MaxValues:
		return fmt.Errorf("line %d: %w", line, errTooManyValues)
	case b.bytes > b.maxBytes:
		return fmt.Errorf("line %d: the keys and values have more than %d MiB; use fewer aliases or shorter names", line, b.maxBytes>>20)
	}
	return nil
}

func checkDepth(line, depth int) error {
	if depth > maxDepth {
		return fmt.Errorf("line %d: the file has more than 10,000 levels", line)
	}
	return nil
}

// measure charges the budget for the keys and values that a parsed node will produce. keyBytes is
// the length of the node's key, or -1 inside a list.
func (b *budget) measure(n *node, keyBytes, depth int) error {
	size := len(n.text)
	if keyBytes < 0 {
		size = escapedSize(n.text)
	}
	if n.kind != mapNode || len(n.children) == 0 {
		size, keyBytes = size+max(0, keyBytes), -1
	}
	if err := errors.Join(b.spend(n.line, size), checkDepth(n.line, depth)); err != nil {
		return err
	}
	for i, child := range n.children {
		childKey := -1
		switch {
		case keyBytes >= 0:
			childKey = keyBytes + len(n.names[i]) + 1
		case n.kind == mapNode:
			b.bytes += int64(escapedSize(n.names[i]))
		}
		if err := b.measure(child, childKey, depth+1); err != nil {
			return err
		}
	}
	return nil
}

// escapedSize returns the approximate length of text as a JSON string.
func escapedSize(text string) int {
	size := len(text)
	for i := range len(text) {
		if text[i] < ' ' {
			size += len(`\u0000`) - 1
		}
	}
	return size
}
