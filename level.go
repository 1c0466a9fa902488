package concord

import "github.com/concord-kv/concord/internal/member"

// FeatureLevel is the newest generation of commands and file formats that this module supports. A cluster
// starts to use level 2 when history is enabled. A program with a lower FeatureLevel then cannot run a member.
const FeatureLevel = member.FeatureLevel
