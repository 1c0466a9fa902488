package concord

import "github.com/concord-kv/concord/internal/member"

// FeatureLevel is the newest generation of commands and file formats that this module supports. A cluster
// starts to use level 2 when history is enabled. Programs with a lower level can then no longer be members.
const FeatureLevel = member.FeatureLevel
