package adminapi

import (
	"cmp"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// ReaderRoutes returns the routes that store, list and remove the reports of applications. In such
// a report, an application states which revision of its configuration it uses. If registry is nil,
// the routes return an error with the code [kv.Unsupported].
func ReaderRoutes(registry kv.ReaderRegistry) []httpapi.Route {
	_, missing := supported(registry)
	param := func(r *httpapi.Request, name string) (string, error) {
		return r.Params.Text(name), cmp.Or(missing, r.Params.Err())
	}
	return []httpapi.Route{
		httpapi.BindRequest(&wire.GetReaders, func(r *httpapi.Request, _ *wire.None) (out wire.ConfigReaders, _ error) {
			prefix, err := param(r, "prefix")
			if err == nil {
				out.Readers, err = registry.Readers(r.Context(), prefix)
			}
			return out, err
		}),
		httpapi.BindRequest(&wire.ReportReader, func(r *httpapi.Request, report *kv.ConfigReader) (_ wire.ReaderID, err error) {
			if report.ID, err = param(r, "id"); err == nil {
				err = registry.ReportReader(r.Context(), *report)
			}
			return wire.ReaderID{ID: report.ID}, err
		}),
		httpapi.BindRequest(&wire.RemoveReader, func(r *httpapi.Request, _ *wire.None) (out wire.ReaderID, err error) {
			if out.ID, err = param(r, "id"); err == nil {
				err = registry.RemoveReader(r.Context(), out.ID)
			}
			return out, err
		}),
	}
}
