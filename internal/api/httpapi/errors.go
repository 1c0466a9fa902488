package httpapi

import (
	"net/http"

	"github.com/concord-kv/concord/internal/api/wire"
)

// WriteError sends err as the response.
func WriteError(w http.ResponseWriter, err error) {
	e, status := wire.ErrorOf(err)
	if status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	WriteJSON(w, status, e)
}
