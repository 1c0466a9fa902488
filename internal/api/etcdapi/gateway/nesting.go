package gateway

import (
	"fmt"

	"github.com/concord-kv/concord/internal/text/strictjson"
)

// maxNesting stops the scanners of JSON, which need about 40 bytes for each bracket. The exact
// limit is that of protojson, which does not count the list around a message.
const maxNesting = 2 * strictjson.MaxDepth

var errNesting = fmt.Errorf("the JSON request has more than %d nested objects and arrays", strictjson.MaxDepth)
