// Command serve runs an issuer until its standard input ends. It prints its URL and a JWT on one line.
package main

import (
	"fmt"
	"io"
	"os"

	"github.com/concord-kv/concord/test/harness/fakeissuer"
)

func main() {
	i := fakeissuer.Start()
	fmt.Println(i.URL, i.Sign(nil))
	_, _ = io.Copy(io.Discard, os.Stdin)
}
