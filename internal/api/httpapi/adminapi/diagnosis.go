package adminapi

import (
	"cmp"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
)

// DiagnosisRoute returns the HTTP route that diagnoses the cluster and responds with the problems
// found. If doctor is nil, the route returns an error with the code [kv.Unsupported].
func DiagnosisRoute(doctor wiring.Doctor) httpapi.Route {
	_, missing := supported(doctor)
	return httpapi.BindRequest(&wire.GetDiagnosis, func(r *httpapi.Request, _ *wire.None) (kv.Diagnosis, error) {
		request := kv.DiagnosisRequest{Since: r.Params.Duration("since"), Keys: r.Params.Flag("keys"), Files: r.Params.Flag("files")}
		if err := cmp.Or(missing, r.Params.Err()); err != nil {
			return kv.Diagnosis{}, err
		}
		return doctor.Diagnose(r.Context(), request)
	})
}
