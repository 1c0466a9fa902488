package keyfiles

import (
	"fmt"
	"strings"

	"github.com/concord-kv/concord/internal/configfile"
	"github.com/concord-kv/concord/kv"
)

// HadNewer reports whether the directory had other entries of a later revision at the call of [Files.BeforeRead].
func (f *Files) HadNewer(entries []configfile.Entry, revision kv.Revision) bool {
	seen, hash, _ := strings.Cut(f.seen, "\n")
	return seen > fmt.Sprintf("%020d", revision) && hash != hashOf(entries)
}
