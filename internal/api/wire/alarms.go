package wire

import (
	"net/http"

	"github.com/concord-kv/concord/kv"
)

// ClearAlarm is the endpoint that clears an alarm, such as NOSPACE. [Status] lists the active
// alarms.
var ClearAlarm = Endpoint[Alarm, ClearedAlarm]{
	Method: http.MethodPost, Path: "/v1/cluster/clear-alarm", Right: kv.ManageCluster,
	Summary:     "Clear an alarm of the cluster status.",
	Description: "A member raises the alarm again if its cause remains.",
	Example:     `{"member": "8e9e05c52164694d", "type": "NOSPACE"}`,
}

// ClearedAlarm is the result of [ClearAlarm].
type ClearedAlarm struct {
	Cleared bool `json:"cleared" doc:"False if the alarm was not active."`
}
