package wire

import (
	"net/http"

	"github.com/concord-kv/concord/kv"
)

// The endpoints for the feature level of a cluster.
var (
	GetLevel = Endpoint[None, Level]{
		Method: http.MethodGet, Path: "/v1/cluster/level", Right: kv.AnyUser,
		Summary: "Get the feature level of the cluster (linearizable read).",
	}
	RaiseLevel = Endpoint[LevelChange, Level]{
		Method: http.MethodPut, Path: "/v1/cluster/level", Right: kv.ManageCluster,
		Summary: "Raise the feature level of the cluster.",
		Description: "Programs with a lower level can then no longer be members. The change cannot be undone. " +
			"A level that the cluster has reached changes nothing.",
	}
)

// Level is the JSON form of [kv.ClusterLevel].
type Level struct {
	Current   uint32 `json:"level" doc:"The feature level that the cluster uses."`
	Supported uint32 `json:"supported" doc:"The highest feature level that the programs of all members support."`
}

// LevelChange contains a new feature level.
type LevelChange struct {
	Level uint32 `json:"level"`
}
