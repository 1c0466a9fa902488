package concord

import "github.com/concord-kv/concord/internal/member"

// FeatureLevel is the highest feature level that this module supports. A feature level is a version number for the replicated
// commands and the file formats. A new cluster uses FeatureLevel by default; see [InitialLevel]. A program cannot be a member
// of a cluster whose feature level is higher than the program's.
const FeatureLevel = member.FeatureLevel
