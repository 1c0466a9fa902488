package wire

import (
	"net/http"

	"github.com/concord-kv/concord/kv"
)

// RotateKeys is the endpoint that replaces the cluster secret, the certificate authority, and the
// root token of each machine in the cluster.
var RotateKeys = Endpoint[KeyRotation, KeyRotationResult]{
	Method: http.MethodPost, Path: "/v1/cluster/rotate-keys", Right: kv.ManageCluster,
	Summary: "Make one step of the replacement of the secret, the authority and the root tokens of the machines.",
	Description: `The caller needs the role root. The command concord cluster rotate-keys repeats this request
until the step is transition or check. No response contains a secret.`,
}

// KeyRotation is the JSON form of [kv.KeyRotation].
type KeyRotation struct {
	Start  bool     `json:"start,omitempty" doc:"Begin a replacement, unless one is in progress."`
	Now    bool     `json:"now,omitempty" doc:"Omit the transition period. With start, discard the new keys of a planned replacement."`
	Finish bool     `json:"finish,omitempty" doc:"End the transition period."`
	Skip   []string `json:"skip,omitempty" doc:"Names or IDs of members that receive no keys."`
}

// KeyRotationResult is the JSON form of [kv.KeyRotationResult].
type KeyRotationResult struct {
	Step        kv.KeyRotationStep `json:"step" schema:"enum: [wait, distribute, use, retire_secret, transition, revoke_tokens, retire_authority, check]"`
	Members     []string           `json:"members,omitempty" doc:"The members that the step concerns."`
	Reasons     []string           `json:"reasons,omitempty" doc:"For the step wait: one sentence for each member."`
	Revoked     []string           `json:"revoked,omitempty" doc:"The names of the revoked tokens."`
	Authorities string             `json:"authorities" doc:"The certificates that clients must trust, as PEM."`
	Dir         string             `json:"dir" doc:"The directory with the current keys on the member that responds."`
}
