package concord

import "github.com/concord-kv/concord/internal/member"

// FeatureLevel is the highest feature level that this version of Concord supports. A feature level
// is a version number for the replicated commands and the file formats. This version cannot be a
// member of a cluster with a higher level. New clusters start at FeatureLevel.
const FeatureLevel = member.FeatureLevel
