package member

import "github.com/concord-kv/concord/internal/state/machine"

// Version is the version of this module, as x.y.z.
const Version = "0.9.0"

// FeatureLevel is the highest feature level that this module supports.
const FeatureLevel = machine.ProgramLevel
