package member

import (
	"github.com/concord-kv/concord/internal/member/levels"
	"github.com/concord-kv/concord/internal/state/machine"
)

// Version is the version of this module, as x.y.z.
const Version = "0.9.0"

// FeatureLevel is the highest feature level that this module supports.
const FeatureLevel = machine.ProgramLevel

// ServingLevel is the feature level to which a cluster raises itself.
const ServingLevel = machine.ServingLevel

// CheckRelease returns an error if the named member runs a version that is too old for this one.
func CheckRelease(name, version string) error { return levels.CheckRelease(name, version) }
