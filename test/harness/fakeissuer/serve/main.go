// Command serve runs a fake OpenID Connect issuer until its standard input ends. It prints its URL
// and a JWT on one line. With the arguments ADDRESS CERTIFICATE KEY, it serves HTTPS until it is
// killed.
package main

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"os"

	"github.com/concord-kv/concord/test/harness/fakeissuer"
)

func main() {
	i := fakeissuer.Start()
	if len(os.Args) == 4 {
		log.Fatal(http.ListenAndServeTLS(os.Args[1], os.Args[2], os.Args[3], i.Config.Handler))
	}
	fmt.Println(i.URL, i.Sign(nil))
	_, _ = io.Copy(io.Discard, os.Stdin)
}
