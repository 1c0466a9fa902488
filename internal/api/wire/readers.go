package wire

import (
	"net/http"

	"github.com/concord-kv/concord/kv"
)

var readerID = []Param{{Name: "id", Required: true, Example: "4f1c9a", Description: "1 to 64 random letters and digits for each process."}}

// These endpoints track which revision of the configuration each application uses. Applications
// send reports, and users list them.
var (
	GetReaders = Endpoint[None, ConfigReaders]{
		Method: http.MethodGet, Path: "/v1/readers", Right: kv.AnyUser,
		Params:  []Param{{Name: "prefix", Example: "app/", Description: "The caller needs the permission to read it."}},
		Summary: "List the programs that report on keys with a prefix.",
		Description: "An entry whose ID starts with refused- stands for programs whose reports were refused in the last 20 seconds. " +
			"Its field instance has the cause.",
	}
	ReportReader = Endpoint[kv.ConfigReader, ReaderID]{
		Method: http.MethodPut, Path: "/v1/readers", Right: kv.AnyUser, Params: readerID,
		Summary:     "Report the revision that a program uses, and the revision that it has rejected.",
		Description: "The caller needs the permission to read the keys. Repeat the request every 5 seconds; a report expires after 20.",
		Example:     `{"name": "web", "prefixes": ["app/"], "revision": 17}`,
	}
	RemoveReader = Endpoint[None, ReaderID]{
		Method: http.MethodDelete, Path: "/v1/readers", Right: kv.AnyUser, Params: readerID,
		Summary: "Remove a report of the caller.",
	}
)

// ConfigReaders is a list of reports.
type ConfigReaders struct {
	Readers []kv.ConfigReader `json:"readers"`
}

// ReaderID names a report.
type ReaderID struct {
	ID string `json:"id"`
}
