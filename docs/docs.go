// Package docs contains the pages of the manual, so that the command 'concord manual' can print
// them without a network and without installed files. Other programs must not depend on this
// package.
package docs

import "embed"

// Pages contains the Markdown files of this directory and of its subdirectories.
//
//go:embed *.md */*.md */*/*.md
var Pages embed.FS
