package concord

import "github.com/concord-kv/concord/internal/member"

// FeatureLevel is the newest generation of commands and file formats that this module supports. A new cluster
// uses it; see [InitialLevel]. Programs with a lower level than that of a cluster cannot be its members.
const FeatureLevel = member.FeatureLevel
