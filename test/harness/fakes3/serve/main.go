// Command serve runs an S3 server in memory for the pages of the manual. It accepts all
// credentials.
//
//	serve ADDRESS CERTIFICATE KEY
package main

import (
	"log"
	"net/http"
	"os"

	"github.com/concord-kv/concord/test/harness/fakes3"
)

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: serve ADDRESS CERTIFICATE KEY")
	}
	handler, err := fakes3.NewHandler()
	if err == nil {
		err = http.ListenAndServeTLS(os.Args[1], os.Args[2], os.Args[3], handler)
	}
	log.Fatal(err)
}
